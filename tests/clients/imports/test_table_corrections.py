"""Tables of both formats are corrected under their shares: types, descriptions, undo and drop, by commands and by clicks."""

import datetime
import decimal
import os
import pty
import re
import shlex
import subprocess

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from deltalake import write_deltalake
from harness import duck, iceberg_tables
from harness.browser import expect, signed_in
from harness.rule_owner import TABLES, Owner
from harness.rule_readers import rows_of
from harness.store import BINARY, Store, free_port

ROWS = pa.table({"id": [1, 2], "amount": [5, 20], "region": ["eu", "us"], "salary": [95000, 65000]})
MORE = pa.table({"id": [9], "amount": [9], "region": ["eu"], "salary": [9]})
HEADER = "id,amount,region,salary\n"
both = pytest.mark.parametrize("name", TABLES)


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    port = free_port()
    store = Store(tmp_path_factory.mktemp("corrections"), n_drives=1, args=["--console-address", f":{port}"])
    store.console = f"http://127.0.0.1:{port}"
    try:
        store.start()
        yield store
    finally:
        store.close()


class Table(Owner):
    """The owner's Delta table `d` or Iceberg table `i`."""

    def __init__(self, store, name, rows=ROWS, partition=None):
        super().__init__(store, rows, partition)
        self.is_delta = name == "d"
        place = f"{self.name}/d" if self.is_delta else f"{self.name}/n/i"
        self.target, self.page = f"it/{place}", f"{store.console}/#/tables/{'delta' if self.is_delta else 'iceberg'}/{place}"

    def correct(self, *words):
        return self.store.cli_json("table", "update", self.target, *words, "--yes")[-1]

    def refuses(self, *words, command="update"):
        before, done = self.version(), self.store.cli("table", command, *words, self.target, check=False)
        assert done.returncode and self.version() == before, done
        return done.stderr

    def file(self, text):
        (path := self.store.home / "rows.csv").write_text(text)
        return str(path)

    def imports(self, text, *words):
        return self.store.cli("table", "import", self.file(text), self.target, *words)

    def version(self):
        return self.delta().version() if self.is_delta else self.iceberg().current_snapshot().snapshot_id

    def arrow(self):
        return (self.delta().to_pyarrow_table() if self.is_delta else self.iceberg().scan().to_arrow()).sort_by("id")

    def column(self, name):
        return self.arrow()[name].to_pylist()

    def check(self, reader, expected):
        """Engines read these rows of the table, and so do the recipients of an unrestricted share."""
        name = "d" if self.is_delta else "i"
        assert rows_of(self.arrow()) == expected
        assert reader.rows(name) == reader.duckdb(name) == expected
        if not self.is_delta:
            with duck.open_lake(self.store.endpoint, self.name, self.store.user, self.store.password) as connection:
                assert rows_of(connection.execute("FROM lake.n.i").to_arrow_table()) == expected


@pytest.mark.ci
@both
def test_a_type_changes_under_the_rules_of_a_share(store, name):
    table = Table(store, name).share("--columns", "id,amount,salary", "--mask", "salary=constant:0", "--row-filter", "amount < 10")
    reader = table.recipient()
    assert table.correct("--type", "amount=double", "--type", "salary=string")["warnings"] == []
    table.imports(HEADER + "3,5.5,eu,much\n4,10.5,eu,more\n", "--append")
    assert reader.rows(name) == [{"id": 1, "amount": 5.0, "salary": "0"}, {"id": 3, "amount": 5.5, "salary": "0"}]
    assert "'5.5'" in table.refuses("--type", "amount=long")
    table.correct("--undo-import")
    assert (table.column("salary"), reader.ids(name)) == (["95000", "65000"], [1])


@both
@pytest.mark.parametrize("partition", [None, "region"])
def test_all_clients_read_each_step(store, name, partition):
    table = Table(store, name, partition=partition).share_history()
    reader, first, before = table.recipient(), ROWS.to_pylist(), table.version()
    table.check(reader, first)
    table.correct("--type", "amount=string", "--dry-run")
    assert table.correct("--type", "amount=long")["changes"] == [] and table.version() == before
    table.correct("--type", "amount=string")
    table.check(reader, [row | {"amount": str(row["amount"])} for row in first])
    table.correct("--undo-import")
    table.check(reader, first)
    assert "already undone" in table.refuses("--undo-import")
    third = {"id": 3, "amount": 5.5, "region": "eu", "salary": 1}
    for mode, expected in ("--append", [*first, third]), ("--overwrite", [third]):
        table.imports(HEADER + "3,5.5,eu,1\n", mode, "--type", "amount=double")
        table.check(reader, expected)
        table.correct("--undo-import")
        table.check(reader, first)
    table.imports("id,region,note\n3,eu,x\n", "--append", "--add-columns")
    assert "history" in table.correct("--undo-import")["consequences"][0]
    table.check(reader, first)
    for words in ["--type=amount=int"], ["--type=amount=long"], ["--undo-import"]:
        table.correct(*words)
        table.check(reader, first)
    assert table.arrow()["amount"].type == pa.int32()
    table.append(MORE.set_column(1, "amount", pa.array([9], pa.int32())))
    table.check(reader, first + MORE.to_pylist())
    assert reader.pandas(name, version=0 if table.is_delta else 1) == first


@both
def test_other_columns_and_deleted_rows_stay_as_they_are(store, name):
    rows = pa.table({
        "id": [1, 2, 3], "year": pa.array([2024, None, 2025], pa.int32()), "text": ["", "N/A", " x "], "tags": [[1], None, []],
        "at": pa.array([datetime.datetime(2024, 1, 31, 1, 2, 3, 4)] * 3, pa.timestamp("us", "UTC")), "raw": [b"\xff", b"", None],
        "home": [{"zip": "01"}, None, {"zip": None}], "counts": pa.array([[("a", 1)], [], None], pa.map_(pa.string(), pa.int64())),
        "price": ["5.50", None, "7"],
    })
    table = Table(store, name, rows, "year")
    if table.is_delta:
        table.delta().delete("id = 3")
    else:
        iceberg_tables.delete_by_value(table.iceberg(), pa.table({"id": [3]}), 1, partition=[2025])
        assert "partitioned by it" in table.refuses("--type", "year=string")
    for option, reason in ("text=long", "the value '"), ("tags=string", "list"), ("nope=int", "no column"), ("at=date", "2024-01-31T01"):
        assert reason in table.refuses("--type", option)
    table.correct("--type", "PRICE=decimal(9,2)", "--type", "year=long")
    assert rows_of(table.arrow()) == [row | {"price": row["price"] and decimal.Decimal(row["price"])} for row in rows.to_pylist()[:2]]


@both
@pytest.mark.parametrize("rule, change", [
    ("--row-filter=amount < current_recipient('most')", "amount=string"),  # As text, '20' is less than '6'.
    ("--mask=salary=hash", "salary=double"),
])
def test_a_rule_that_would_mean_something_else_closes_the_table(store, name, rule, change):
    table = Table(store, name).share(rule)
    reader = table.recipient("r", "most=6")
    assert "filtered or masked" in table.correct("--type", change, "--dry-run")["consequences"][0]
    assert "--yes" in table.refuses("--type", change)
    assert "closed" in table.correct("--type", change)["warnings"][0]
    assert reader.ask(name).status_code == 400


def test_a_conversion_does_not_hide_the_rename_of_an_excluded_column(store):
    table = Table(store, "i").share("--exclude-columns", "salary")
    reader = table.recipient()
    table.iceberg().update_schema().rename_column("salary", "pay").commit()
    for kind in "double", "string":
        table.correct("--type", f"pay={kind}")
        assert reader.ask("i").status_code == 400
    table.iceberg().update_schema().rename_column("pay", "wage").commit()
    assert reader.ask("i").status_code == 400


@both
def test_a_pinned_share_gets_a_type_when_it_is_published(store, name):
    table = Table(store, name).share("--columns", "id,amount", "--publish", "manual")
    reader = table.recipient()
    table.correct("--type", "amount=string")
    assert [row["amount"] for row in reader.rows(name)] == [5, 20]
    store.cli("share", "publish", table.path)
    assert [row["amount"] for row in reader.rows(name)] == ["5", "20"]
    said = store.cli("table", "remove", table.target, "--purge", "--force").stderr
    assert reader.ask(name).ok == ("go on serving" in said) != ("can't read it" in said)


def test_tags_keep_their_values_and_branches_prevent_a_new_field(store):
    table = Table(store, "i")
    table.iceberg().manage_snapshots().create_tag(table.version(), "audited").commit()
    store.cli("share", "create", table.path, "s", table.target, "--columns", "id,amount", "--publish", "ref:audited")
    table.correct("--type", "amount=double")
    assert [row["amount"] for row in table.recipient().rows("i")] == [5, 20]
    table.iceberg().manage_snapshots().create_branch(table.version(), "staging").commit()
    assert "staging" in table.refuses("--type", "amount=string") and "staging" in table.refuses("--undo-import")


@both
def test_descriptions(store, name):
    table = Table(store, name).share("--columns", "id,amount")
    table.correct("--description", "Orders <b>", "--column-description", "amount=a=b, in €")
    table.correct("--type", "amount=double")
    shown = store.cli("table", "show", table.target).stdout
    assert "Orders <b>" in shown and "a=b, in €" in shown
    assert "no column 'x'" in table.refuses("--column-description", "x=y") and "4096" in table.refuses("--description", "x" * 5000)
    table.correct("--description", "", "--column-description", "amount=")
    assert not re.search("Orders|€", store.cli("table", "show", table.target).stdout)
    assert table.recipient().ids(name) == table.column("id") == [1, 2]


@both
def test_an_undo_is_refused_after_another_writer_and_without_the_old_files(store, name):
    table = Table(store, name)
    table.imports(HEADER + "3,5,eu,1\n", "--append")
    seen = str(table.version())
    table.append(MORE)
    assert "another writer" in table.refuses("--undo-import")
    table.imports(HEADER + "4,5,eu,1\n", "--overwrite")
    assert "has changed" in table.refuses("--undo-import", "--if-version", seen)
    assert "has changed" in table.refuses("--purge", "--force", "--if-version", seen, command="remove")
    table.correct("--undo-import", "--dry-run", "--if-version", str(table.version()))
    if table.is_delta:
        old = "d/" + table.delta().vacuum(0, enforce_retention_duration=False)[0]
        store.s3().delete_object(Bucket=table.name, Key=old)
    else:
        iceberg_tables.remove_history(table.iceberg())
    assert "gone" in table.refuses("--undo-import")


@both
def test_a_required_column_stays_required_with_and_without_rows(store, name):
    table = Table(store, name, ROWS.cast(ROWS.schema.set(1, pa.field("amount", pa.int64(), nullable=False))))
    table.correct("--type", "amount=string")
    assert table.column("amount") == ["5", "20"]
    table.correct("--undo-import")
    assert table.column("amount") == [5, 20]
    table.delete("id > 0")
    table.correct("--type", "amount=date")
    assert table.arrow().schema.field("amount").equals(pa.field("amount", pa.date32(), nullable=False))


@both
def test_the_remedies_for_a_type_mismatch_work(store, name):
    table = Table(store, name, pa.table({"id": [1], "small": pa.array([1], pa.int8()), "amount": [5], "zip": [99501], "flag": [True]}))
    pq.write_table(pa.table({"id": [2], "flag": ["maybe"]}), store.home / "flag.parquet")
    for column, value in ("small", "007"), ("small", "3000000000"), ("amount", "5.5"), ("amount", "much"), ("zip", "01234"), ("flag", None):
        file = table.file(f"id,{column}\n2,{value}\n") if value else str(store.home / "flag.parquet")
        said = table.refuses(file, "--append", command="import")
        kind = re.findall(rf"(?:such as |--type {column}=)(\w+)", said)[0 if value == "007" else -1]
        store.cli("table", "import", file, table.target, "--append", "--type", f"{column}={kind}")
    assert set(table.column("amount")) == {"5", "5.5", "much", None} and set(table.column("zip")) == {"99501", "01234", None}


def test_a_delta_table_is_dropped_without_its_neighbours(store):
    table, s3 = Table(store, "d", partition="region").share(), store.s3()
    table.imports(HEADER + "3,5,eu,1\n", "--overwrite")

    def keys():
        return {one["Key"] for one in s3.list_objects_v2(Bucket=table.name, Prefix="d/")["Contents"]}

    own = keys()
    write_deltalake(f"{table.location}/inner", ROWS, storage_options=store.storage_options())
    s3.put_object(Bucket=table.name, Key="d/source.parquet", Body=b"x")
    everything, command = keys(), shlex.split(re.search("`lakeport (.*)`", table.refuses(command="remove"))[1])
    assert f"{table.name} (as s.d)" in store.cli(*command, "--dry-run").stdout
    table.update("--table", "s/d", "--delete-protection", "on")
    assert "protect" in table.refuses("--purge", "--force", command="remove") and keys() == everything
    table.update("--table", "s/d", "--delete-protection", "off")
    assert f"{table.name} (as s.d)" in store.cli(*command, "--force").stderr
    assert keys() == everything - own


def test_a_path_without_a_table_says_what_it_is(store):
    table = Table(store, "i")
    for path, text in (f"{table.target}x", "does not exist"), (f"{table.path}/n", "is a namespace"):
        for command in ["table", "preview"], ["table", "update", "--undo-import"], ["share", "create", "it/x", "s"]:
            done = store.cli(*command, path, check=False)
            assert done.returncode == 5 and text in done.stderr and "NAME:delta" not in done.stderr, done


@both
def test_undoing_a_version_that_recipients_keep_needs_a_confirmation(store, name):
    def asked(answer, *words):
        terminal, own = pty.openpty()
        os.write(terminal, f"{answer}\n".encode())
        job = {"stdin": own, "stdout": own, "stderr": own}
        subprocess.run([BINARY, "table", *words, table.target], **job, env=store.env, timeout=120, check=False)
        os.write(own, b"END")
        text = b""
        while not text.endswith(b"END"):
            text += os.read(terminal, 65536)
        os.close(own)
        os.close(terminal)
        return b"[y/N]" in text, table.column("id")

    table = Table(store, name)
    overwrite = ["import", table.file(HEADER + "3,5,eu,1\n"), "--overwrite"]
    assert asked("n", *overwrite) == (False, [3])
    table.share_history()
    assert "history" in table.refuses("--undo-import")
    assert asked("n", "update", "--undo-import") == (True, [3])
    assert asked("y", "update", "--undo-import") == (True, [1, 2])
    assert asked("n", *overwrite) == (False, [3])
    assert asked("n", "update", "--undo-import", "--force") == (False, [1, 2])


@both
def test_an_overwrite_without_rows_needs_a_confirmation(store, name):
    table = Table(store, name)
    assert "--yes" in table.refuses(table.file(HEADER), "--overwrite", command="import")
    table.imports(HEADER, "--overwrite", "--yes")
    assert table.column("id") == []


def test_corrections_need_the_permissions_of_a_writer(store):
    table = Table(store, "i").share("--columns", "id,amount")
    for policy, is_allowed in ("tablesReadOnly", False), ("tablesReadWrite", True):
        store.cli("admin", "user", "create", "it", policy, "--policy", policy)
        session = signed_in(store, store.cli_json("admin", "key", "create", "it", policy)[0])
        for more in {"type": "amount=double"}, {"undo-import": "on", "yes": "on"}, {"description": "x"}, {"command": "remove"}:
            result = session.post(f"{store.console}/api/import", params={"command": "update", "table": f"{table.name}/n/i"} | more).json()
            assert ("error" not in result) == is_allowed, (more, result)


def opened(store, tab, address):
    console = tab(store.console)
    console.sign_in(store.user, store.password)
    console.see("Sign out")
    console.page.goto(address)
    return console


@both
def test_corrections_by_clicks(store, tab, name):
    table = Table(store, name).share("--columns", "id,amount", "--row-filter", "amount < 10")
    console = opened(store, tab, table.page)
    console.click("Edit descriptions")
    console.fill(Table="Orders <b>of</b> 2026", amount="--in EUR")
    console.check(f"table-{name}-descriptions", "may see them")
    console.click("Save")
    console.check(f"table-{name}-schema", "--in EUR")
    console.click("Change a type")
    console.choose("Column", "amount")
    console.fill(New_type="boolean")
    console.click("Check values")
    console.check(f"table-{name}-type-refused", "the value '5'")
    console.fill(New_type="int")
    console.click("Check values")
    console.check(f"table-{name}-type", "from long to int")
    console.click("Change type")
    expect(console.page.locator("dialog")).to_have_count(0)
    console.follow("Append a file")
    console.upload("Choose file", table.file(HEADER + "3,5.5,eu,1\n"))
    console.check(f"table-{name}-mismatch", "“Column types”")
    console.fill(Type_of_amount="double")
    console.page.keyboard.press("Tab")
    console.choose("Action", "overwrite")
    console.see("from int to double")
    console.click("Import")
    console.check(f"table-{name}-replace", f"shared in {table.name}")
    assert table.column("id") == [1, 2]
    console.click("Replace all rows")
    console.see("Browse files")
    assert table.recipient().rows(name) == [{"id": 3, "amount": 5.5}]
    console.follow("History")
    console.click("Undo last import")
    console.check(f"table-{name}-undo", "from double to int")
    console.click("Undo import")
    console.see("2 rows")
    assert table.column("id") == [1, 2]
    console.click("Drop")
    console.check(f"table-{name}-drop", f"shared in {table.name}")
    console.click("Drop table")
    console.page.wait_for_url("**/tables")
    assert table.target not in store.cli("table", "list", table.path).stdout


@both
def test_a_stale_page_changes_nothing(store, tab, name):
    table = Table(store, name)
    console = opened(store, tab, table.page)
    console.click("Edit descriptions")
    table.correct("--description", "theirs")
    console.fill(Table="mine")
    console.click("Save")
    console.check(f"table-{name}-stale", "has changed since")
    console.click("Cancel")
    table.imports(HEADER + "3,5,eu,1\n", "--append")
    console.follow("History")
    console.see("Undo last import")
    table.imports(HEADER + "4,5,eu,1\n", "--append")
    console.click("Undo last import")
    console.see("has changed since")
    console.click("Close")
    console.follow("Append a file")
    console.upload("Choose file", table.file(HEADER + "5,5,eu,1\n"))
    console.choose("Action", "overwrite")
    expect(console.top().get_by_role("button", name="Import", exact=True)).to_be_enabled()
    table.append(MORE)
    console.click("Import")
    console.click("Replace all rows")
    console.see("has changed since")
    assert table.column("id") == [1, 2, 3, 4, 9]
