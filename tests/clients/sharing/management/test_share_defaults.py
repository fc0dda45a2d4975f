"""A share without options has no history, the option `--rewrite` on every path, and what the owner is told of copies."""

import json
import re
import shlex
import shutil
import subprocess

import pyarrow as pa
import pytest
import yaml
from harness import delta_fixture, iceberg_tables
from harness.rule_owner import TABLES, Owner
from harness.store import Store
from model.server import RootClient

ROWS = pa.table({"id": [1, 2], "name": ["kept", "deleted"]})
FIRST = {"d": 0, "i": 1}
# The changelog's program for jq.
WITH_HISTORY = r""".name as $share | .schemas[]? | .name as $schema | (.tables[]?, (.source // empty | .name = "*"))
  | select(.options.history) | "\($share) \($schema)/\(.name)" """


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    store = Store(tmp_path_factory.mktemp("defaults"), n_drives=1)
    try:
        yield store.start()
    finally:
        store.close()


def options_of(owner, kind="options"):
    return {table["name"]: table[kind] for schema in owner.info()["schemas"] for table in schema["tables"]}


def with_deleted_rows(store):
    """The Iceberg table `i` and the Delta table `p/vectors` each have one file, which still holds deleted rows."""
    owner = Owner(store, ROWS)
    iceberg_tables.delete_by_value(owner.iceberg(), pa.table({"id": [2]}), 1)
    delta_fixture.upload_feed(store.s3(), owner.name, "p/vectors")
    return owner


@pytest.mark.ci
def test_rows_that_were_deleted_before_sharing_need_the_owners_consent(store):
    owner = Owner(store, ROWS)
    owner.delete("id = 2")
    reader = owner.share().recipient()
    for table in TABLES:
        assert reader.pandas(table) == [{"id": 1, "name": "kept"}]
        for asked in {"version": FIRST[table]}, {"startingVersion": FIRST[table]}:
            refused = reader.ask(table, **asked)
            assert refused.status_code == 400
        command = re.search("`lakeport (.*?)`", refused.json()["message"])[1]
        store.cli(*shlex.split(command.replace("ALIAS", "it")))
        assert len(reader.pandas(table, version=FIRST[table])) == 2


def apply(store, file, name, table):
    file.write_text(yaml.safe_dump({"shares": [{"name": name, "schemas": [{"name": "s", "tables": [table]}]}]}))
    return store.cli_json("apply", "it", "-f", file)[0]["changes"]


def test_history_is_off_on_every_path(store, tmp_path):
    owner, api = Owner(store, ROWS), RootClient(store)
    place = {"sourceType": "delta", "bucket": owner.name, "location": "d"}
    apply(store, tmp_path / "shares.yaml", owner.name, {"name": "applied", "delta": owner.location})
    assert api.admin("PATCH", f"/shares/{owner.name}", {"add": [{"schema": "s", "name": "patched"} | place]}).status == 200
    owner.update("--add", f"s:added:delta:{owner.name}:d", "--add", f"all:*:iceberg:{owner.name}:n")
    assert options_of(owner) == {name: {"history": False} for name in ("applied", "patched", "added", "i")}
    assert "History" not in store.cli("share", "info", owner.path).stdout.partition("s (3 tables)")[2]
    schemas = [{"name": "s", "tables": [{"name": "d"} | place]}]
    created = api.admin("POST", "/shares", {"name": f"{owner.name}-api", "schemas": schemas}).json()
    assert created["schemas"][0]["tables"][0]["options"] == {"history": False}


def test_directory_access_asks_for_the_history_of_a_new_table_only(store):
    owner = Owner(store, ROWS).share()
    assert "`--history on`" in owner.refusal("--table", "s/d", "--directory-access", "on")
    owner.update("--remove", "s/d", "--add", f"s:d:delta:{owner.name}:d", "--directory-access", "on")
    assert options_of(owner)["d"] == {"history": True, "directoryAccess": True}
    assert "History: on" in store.cli("share", "info", owner.path).stdout


@pytest.mark.skipif(not shutil.which("jq"), reason="needs jq")
def test_the_upgrade_commands_list_and_close_shared_history(store):
    owner, closed = Owner(store, ROWS).share_history("--table", "s/d", "--directory-access", "on"), Owner(store, ROWS).share()
    owner.update("--add", f"all:*:iceberg:{closed.name}:n", "--history", "on")
    owner.update("--add", f"files:v:volume:{closed.name}:files")

    def listed():
        shares = store.cli("share", "list", "it", "--json").stdout
        lines = subprocess.run(["jq", "-r", WITH_HISTORY], input=shares, capture_output=True, text=True, check=True).stdout
        return sorted(line.split()[1] for line in lines.splitlines() if line.split()[0] in (owner.name, closed.name))

    assert listed() == ["all/*", "all/i", "s/d", "s/i"]
    owner.update("--table", "s/i", "--history", "off")
    assert listed() == ["all/*", "all/i", "s/d"]
    owner.update("--history", "off", "--directory-access", "off")
    assert listed() == [] and owner.recipient().ask("d", version=0).status_code == 400


@pytest.mark.ci
def test_the_owner_is_told_of_copies_and_each_remedy_avoids_them(store):
    owner = with_deleted_rows(store)
    delta, iceberg = f"v:delta:{owner.name}:p/vectors", f"i:iceberg:{owner.name}:n:i"

    def plan(spec, *options):
        done = store.cli("share", "create", owner.path, "s", spec, *options, "--dry-run")
        return done.stdout + done.stderr

    assert "cop" not in plan(f"d:delta:{owner.name}:d")
    for spec in delta, iceberg, f"*:delta:{owner.name}:p":
        said = plan(spec)
        assert "1 file needs a copy to withhold deleted rows" in said and "--rewrite" not in said.replace("--rewrite-all", ""), said
        assert "`--history on --start-version 0`" in said and "a copy" not in plan(spec, "--history", "on", "--start-version", "0")
    for spec, place in (delta, f"{owner.name}/p/vectors"), (iceberg, f"{owner.name}/n/i"):
        command = re.search("`lakeport (.*?)`", plan(spec))[1]
        store.cli(*re.sub(r"ALIAS\S+", f"it/{place}", command).split())
        assert "a copy" not in plan(spec)


def test_turning_history_off_counts_the_copies(store):
    owner = with_deleted_rows(store).share_history()
    assert "s.i: 1 file needs a copy" in owner.update("--history", "off")


def test_never_refuses_what_needs_a_copy_and_the_doctors_remedy_allows_it(store):
    owner = with_deleted_rows(store).share()
    reader = owner.recipient()
    said = owner.update("--rewrite", "never")
    assert "s.i: 1 file needs a copy" in said and "`--rewrite never` refuses" in said
    assert "Rewrite: never" in store.cli("share", "info", owner.path).stdout
    assert len(reader.pandas("d")) == 2
    refused = reader.ask("i")
    assert refused.status_code == 400 and "--rewrite auto" in refused.text
    assert "--self-contained off" in owner.refusal("--self-contained", "on")

    def findings():
        return [one for one in store.cli_json("share", "doctor", owner.path, check=False) if "rewrite" in json.dumps(one)]

    store.cli(*findings()[0]["remedy"].split("lakeport ")[1].replace("ALIAS", "it").split())
    assert findings() == [] and reader.pandas("i") == [{"id": 1, "name": "kept"}]


def test_rewrite_in_commands_files_and_sources(store, tmp_path):
    owner, file = Owner(store, ROWS), tmp_path / "shares.yaml"
    table = {"name": "d", "delta": owner.location}
    apply(store, file, owner.name, table)
    for given, shown in ("never", "never"), ("on", True), ("auto", None), (True, True), ("off", None), ("never", "never"), (False, None):
        assert apply(store, file, owner.name, table | {"options": {"rewrite": given}})
        assert options_of(owner)["d"].get("rewrite") == shown
        exported = yaml.safe_load(store.cli("apply", "it", "--export").stdout)
        (own,) = [share for share in exported["shares"] if share["name"] == owner.name]
        assert not apply(store, file, owner.name, own["schemas"][0]["tables"][0])
    owner.update("--add", f"all:*:iceberg:{owner.name}:n", "--rewrite", "never")
    assert options_of(owner)["i"]["rewrite"] == "never"
    owner.update("--table", "all/i", "--rewrite", "off")
    assert options_of(owner)["i"] == {"history": False} and options_of(owner, "ownOptions")["i"] == {"rewrite": False}
    owner.update("--table", "all/*", "--rewrite", "on")
    assert options_of(owner)["i"]["rewrite"] is True
