"""Masks and excluded columns cover every version that recipients can read."""

import json

import pyarrow as pa
import pytest
from deltalake import write_deltalake
from harness.rule_owner import TABLES, Owner
from harness.store import Store
from pyiceberg.exceptions import BadRequestError
from pyiceberg.types import StringType

MASK, EXCLUDE = ["--mask", "ssn=redact"], ["--exclude-columns", "ssn"]
MASKED = "xxxxxnnnnn"
# The versions with the first rows.
FIRST = {"d": 0, "i": 1}


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("columns"), n_drives=1).start()
    yield started
    started.close()


def people(n, *columns):
    return pa.table({"id": [n]} | {name: [f"MKssn{n:05}"] for name in columns})


def overwrite(owner, rows):
    write_deltalake(owner.delta(), rows, mode="overwrite", schema_mode="overwrite")


def add_ssn(owner):
    write_deltalake(owner.delta(), people(2, "ssn"), mode="append", schema_mode="merge")
    owner.iceberg().update_schema().add_column("ssn", StringType()).commit()
    owner.iceberg().append(people(2, "ssn"))


def drop_ssn(owner):
    overwrite(owner, people(1))
    owner.iceberg().update_schema().delete_column("ssn").commit()


def rename_ssn(owner):
    overwrite(owner, people(1, "tax"))
    owner.iceberg().update_schema().rename_column("ssn", "tax").commit()


def assert_closed(reader, *tables):
    for table in tables:
        assert "closed" in reader.ask(table).text
        with pytest.raises(BadRequestError, match="closed"):
            reader.iceberg(table)


@pytest.mark.parametrize(("rule", "earlier"), [pytest.param(MASK, {"ssn": MASKED}, marks=pytest.mark.ci), (EXCLUDE, {})])
def test_a_rule_outlives_its_column(store, rule, earlier):
    owner = Owner(store, people(1, "ssn")).share_history(*rule)
    reader = owner.recipient()
    drop_ssn(owner)
    assert [reader.rows(table) for table in TABLES] == [[{"id": 1}]] * 2
    owner.update("--row-filter", "id > 0")
    for table in TABLES:
        assert reader.pandas(table, version=FIRST[table]) == [{"id": 1} | earlier]
        assert not reader.markers(table)
    add_ssn(owner)
    for table in TABLES:
        assert reader.rows(table)[1] == {"id": 2} | earlier
        assert not reader.markers(table)


def test_a_mask_may_precede_its_column(store):
    owner = Owner(store, people(1)).share_history()
    reader = owner.recipient()
    for rule in MASK, EXCLUDE, [*MASK, "--absent-columns", "snn"]:
        assert "--absent-columns ssn" in owner.refusal(*rule)
    owner.update(*MASK, "--absent-columns", "ssn")
    assert [reader.ids(table) for table in TABLES] == [[1]] * 2
    add_ssn(owner)
    for table in TABLES:
        assert reader.rows(table)[1] == {"id": 2, "ssn": MASKED}
        assert not reader.markers(table)
    rename_ssn(owner)
    assert_closed(reader, *TABLES)


def test_a_renamed_column_is_plain_under_neither_name(store):
    owner = Owner(store, people(1, "ssn")).share_history(*MASK)
    reader = owner.recipient()
    rename_ssn(owner)
    assert_closed(reader, *TABLES)
    owner.refusal("--table", "s/d", *MASK)
    assert "'tax'" in owner.refusal("--table", "s/i", *MASK, "--absent-columns", "ssn")
    owner.update(*MASK, "--mask", "tax=redact")
    for table in TABLES:
        assert reader.rows(table) == [{"id": 1, "tax": MASKED}]
        assert reader.pandas(table, version=FIRST[table]) == [{"id": 1, "ssn": MASKED}]
    owner.update("--mask", "ssn=off")
    for table in TABLES:
        assert reader.ask(table, version=FIRST[table]).status_code == 400
        assert not reader.markers(table)


def test_a_column_that_takes_the_name_does_not_take_the_mask_away(store):
    owner = Owner(store, people(1, "ssn")).share_history(*MASK)
    owner.iceberg().update_schema().rename_column("ssn", "old").commit()
    add_ssn(owner)
    assert_closed(owner.recipient(), "i")
    assert "'old'" in owner.refusal("--table", "s/i", *MASK)


def test_a_column_that_may_be_a_replacement_waits_for_the_owner(store):
    owner = Owner(store, people(1, "ssn")).share_history(*MASK)
    reader = owner.recipient()
    overwrite(owner, people(1, "other"))
    owner.iceberg().update_schema().delete_column("ssn").add_column("other", StringType()).commit()
    assert_closed(reader, *TABLES)
    owner.update(*MASK, "--absent-columns", "ssn")
    owner.iceberg().update_schema().add_column("later", StringType()).commit()
    for table in TABLES:
        assert reader.ids(table) == [1]
        assert reader.pandas(table, version=FIRST[table]) == [{"id": 1, "ssn": MASKED}]


@pytest.mark.parametrize("mode", ["manual", "delay:1h"])
def test_commands_validate_the_published_version(store, mode):
    owner = Owner(store, people(1)).share_history()
    reader = owner.recipient()
    owner.update("--publish", mode)
    add_ssn(owner)
    for table in TABLES:
        for options in ["--columns", "id,ssn"], ["--row-filter", "ssn <> ''"], ["--start-version", str(FIRST[table] + 1)]:
            assert "published version" in owner.refusal("--table", f"s/{table}", *options)
    owner.update(*MASK, "--start-version", "current")
    assert [reader.rows(table) for table in TABLES] == [[{"id": 1}]] * 2
    assert "ssn" not in store.cli("share", "preview", owner.path).stdout
    owner.update("--publish", "immediate")
    for table in TABLES:
        assert reader.rows(table)[1] == {"id": 2, "ssn": MASKED}
        assert reader.pandas(table, version=FIRST[table]) == [{"id": 1}]


def test_a_column_that_only_the_published_version_has_can_be_masked(store):
    owner = Owner(store, people(1, "ssn")).share_history("--publish", "manual")
    drop_ssn(owner)
    owner.update(*MASK)
    reader = owner.recipient()
    assert [reader.rows(table) for table in TABLES] == [[{"id": 1, "ssn": MASKED}]] * 2


def test_the_owner_is_told_of_a_closed_published_version(store):
    owner = Owner(store, people(1, "ssn")).share_history("--columns", "id,ssn", "--publish", "manual")
    rename_ssn(owner)
    assert "can't read the published version" in owner.update("--columns", "id,tax")
    assert all(table["closed"] for table in owner.info()["schemas"][0]["tables"])
    store.cli("share", "publish", owner.path)
    assert owner.recipient().ids("i") == [1]


def test_excluded_columns_and_fields(store, tmp_path):
    rows = people(1, "ssn").append_column("home", [[{"zip": "MKzip00001", "city": "MKcity00001"}]]).append_column("tags", [[["a"]]])
    owner = Owner(store, rows, partition="ssn").share_history("--exclude-columns", "ssn,tags,home.zip")
    reader = owner.recipient()
    for table in TABLES:
        assert reader.rows(table) == [{"id": 1, "home": {"city": "MKcity00001"}}]
        assert reader.markers(table) == {"MKcity00001"}
    assert "no longer excludes the columns home.zip" in owner.update("--exclude-columns", "ssn,tags,home.city")
    assert [reader.markers(table) for table in TABLES] == [{"MKzip00001"}] * 2
    for names in "id,ssn,home,tags", "home.zip,home.city", "tags.element", "tags.x", "ssn,":
        owner.refusal("--exclude-columns", names, "--absent-columns", "tags.x")
    owner.update("--exclude-columns", "")
    assert "excludeColumns" not in str(owner.info())

    options = {"history": False, "excludeColumns": ["home", "later", "ssn", "tags"], "absentColumns": ["later"]}
    schema = {"name": "s", "tables": [{"name": "d", "delta": owner.location, "options": options}]}
    (tmp_path / "shares.json").write_text(json.dumps({"shares": [{"name": owner.name, "schemas": [schema]}]}))
    store.cli("apply", "it", "-f", str(tmp_path / "shares.json"))
    assert owner.info()["schemas"][0]["tables"][0]["options"] == options
    assert reader.rows("d") == [{"id": 1}]
