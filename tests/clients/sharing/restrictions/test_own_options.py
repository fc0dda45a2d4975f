"""Options are stored apart, a removed table stays withheld, and plans name exactly the widenings."""

import json
import re

import pyarrow as pa
import pytest
from deltalake import write_deltalake
from harness.rule_owner import Owner
from harness.store import Store
from harness.view_owner import ViewOwner, staff
from pyiceberg.types import StringType


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("own"), n_drives=1).start()
    yield started
    started.close()


class Namespace(Owner):
    def __init__(self, store, *options):
        super().__init__(store, staff())
        store.cli("share", "create", self.path, "s", f"*:iceberg:{self.name}:n", *options)
        self.reader = self.recipient()

    def tables(self):
        self.store.cli("share", "sync", self.path)
        return {table["name"]: table for schema in self.info()["schemas"] for table in schema["tables"]}

    def create(self, name, rows=None):
        self.catalog.create_table(f"n.{name}", (rows or staff()).schema).append(rows or staff(100))

    def rebuild(self):
        """Returns all names that were shared meanwhile."""
        self.create("i__dbt_tmp")
        names = set(self.tables())
        for old, new in ("i", "i__dbt_backup"), ("i__dbt_tmp", "i"):
            self.catalog.rename_table(f"n.{old}", f"n.{new}")
            names |= set(self.tables())
        self.catalog.drop_table("n.i__dbt_backup")
        return names

    def salaries(self):
        return {row["salary"] for row in self.reader.pandas("i")}


def widens(owner, *words):
    return owner.store.cli_json("share", "update", owner.path, *words, "--dry-run")[0].get("widens", [])


@pytest.mark.parametrize("pattern", [pytest.param(None, marks=pytest.mark.ci), "i", "?"])
def test_a_removed_or_excluded_table_stays_withheld_until_it_is_included(store, pattern):
    owner = Namespace(store)
    owner.update(*(["--table", "s/*", "--exclude", pattern] if pattern else ["--remove", "s/i"]))
    assert owner.rebuild() == set()
    owner.catalog.rename_table("n.i", "n.archive")
    assert not owner.tables() and "removed or excluded table 's.i'" in owner.info()["schemas"][0]["skipped"][0]["reason"]
    undo = ["--table", "s/*", "--unexclude", pattern or "i"]
    assert any("s.archive: now shares" in line for line in widens(owner, *undo))
    owner.update(*undo)
    assert owner.reader.ids("archive")[0] == 100


def test_a_table_that_is_staged_under_a_pattern_is_published_by_its_rename(store):
    owner = Namespace(store, "--exclude", "tmp_*")
    owner.create("tmp_new")
    assert set(owner.tables()) == {"i"}
    owner.catalog.rename_table("n.tmp_new", "n.new")
    assert set(owner.tables()) == {"i", "new"}


@pytest.mark.parametrize("options", [pytest.param([], marks=pytest.mark.ci), ["--exclude", "*__dbt_*"]])
def test_a_discovered_table_keeps_its_own_options_and_its_source(store, options):
    owner = Namespace(store, "--mask", "mail=redact", *options)
    owner.update("--table", "s/i", "--mask", "salary=null", "--row-filter", "region = 'emea'", "--yes")
    assert owner.rebuild() == {"i"}
    table = owner.tables()["i"]
    assert table["discovered"] and table["ownOptions"] == {"masks": {"salary": "null"}, "rowFilter": "region = 'emea'"}
    assert table["options"]["masks"] == {"mail": "redact", "salary": "null"} and owner.reader.ids("i") == [100, 103, 106]
    owner.update("--table", "s/*", "--row-filter", "id > 100", "--mask", "salary=null")
    assert owner.reader.ids("i") == [103, 106]
    assert "keeps its own restrictions" in owner.update("--table", "s/*", "--row-filter", "", "--mask", "salary=off")
    owner.update("--table", "s/*", "--exclude", "i")
    assert not owner.tables()
    owner.update("--table", "s/*", "--unexclude", "i")
    assert (owner.reader.ids("i"), owner.salaries()) == ([100, 103, 106], {None})
    owner.update("--remove", "s/*")
    assert not owner.tables()


def test_a_rebuild_that_the_own_options_do_not_fit_is_withheld(store):
    owner = Namespace(store)
    owner.update("--table", "s/i", "--mask", "salary=null")
    owner.catalog.drop_table("n.i")
    owner.create("i", staff().rename_columns({"salary": "pay"}))
    assert not owner.tables() and "add it by name" in owner.info()["schemas"][0]["skipped"][0]["reason"]
    owner.update("--add", f"s:i:iceberg:{owner.name}:n:i", "--mask", "pay=null")
    assert {row["pay"] for row in owner.reader.rows("i")} == {None}


def test_an_export_applies_without_a_change(own_store, tmp_path):
    owner = Namespace(own_store(n_drives=1), "--mask", "mail=redact")
    owner.update("--rule", "--row-filter", "id > 1")
    owner.update("--table", "s/i", "--mask", "salary=null", "--yes")
    before, file = owner.info(), tmp_path / "sharing.yaml"
    file.write_text(owner.store.cli("apply", "it", "--export").stdout)
    owner.store.cli("apply", "it", "-f", str(file))
    assert "salary" in file.read_text() and owner.info() == before


def test_absent_columns_of_a_source_cover_later_tables(store):
    owner = Namespace(store, "--mask", "salary=null", "--absent-columns", "salary")
    owner.create("later", staff().drop_columns("salary"))
    assert set(owner.tables()) == {"i", "later"} and owner.salaries() == {None}


def test_a_pinned_namespace_keeps_a_rebuilt_table_until_it_is_published(store):
    owner = Namespace(store, "--publish", "manual")
    owner.update("--table", "s/i", "--mask", "salary=null")
    assert owner.rebuild() == {"i"} and set(owner.tables()) == {"i"} and owner.reader.ids("i")[0] == 0
    store.cli("share", "publish", owner.path)
    assert (owner.reader.ids("i")[0], owner.salaries()) == (100, {None})


def test_removing_a_restricted_source_does_not_publish_a_table_that_has_left_it(store):
    owner = Namespace(store, "--mask", "salary=null")
    owner.catalog.create_namespace("open")
    owner.update("--add", f"o:*:iceberg:{owner.name}:open")
    owner.catalog.rename_table("n.i", "open.moved")
    assert not owner.tables()
    owner.update("--remove", "s/*")
    assert not owner.tables()


@pytest.mark.parametrize("option", [["--mask", "salary=null"], ["--row-filter", "id > 4"], ["--exclude-columns", "salary"]])
def test_an_own_restriction_outlives_the_same_one_in_the_rule(store, option):
    owner = Owner(store, staff()).share()
    owner.update("--rule", *option)
    owner.update("--table", "s/i", *option)
    before = (reader := owner.recipient()).rows("i")
    owner.update("--remove-rule")
    assert reader.rows("i") == before != reader.rows("d")


def test_a_change_that_only_narrows_is_not_called_wider(store):
    owner = Owner(store, staff()).share("--row-filter", "region <> 'apac'", "--mask", "mail=last:4")
    owner.append(staff(100))
    for words in (["--rule", "--row-filter", "id > 1"], ["--row-filter", "id > 1 AND region <> 'apac'"], ["--mask", "mail=redact"],
                  ["--mask", "mail=last:4"], ["--mask", "mail=off", "--exclude-columns", "mail"]):
        assert not widens(owner, *words), words
    assert widens(owner, "--row-filter", "id > 1 OR region <> 'apac'")


def test_opening_a_new_field_or_a_new_log_is_a_widening(store):
    owner = Owner(store, pa.table({"id": [1], "home": [{"city": "Oslo"}]})).share_history()
    owner.update("--table", "s/i", "--columns", "id,home")
    owner.iceberg().update_schema().add_column(("home", "code"), StringType()).commit()
    for columns in "home", "home.code":
        assert widens(owner, "--table", "s/i", "--columns", columns) and widens(owner, "--reattach", "s/i", "--columns", columns)
    for one in store.s3().list_objects_v2(Bucket=owner.name, Prefix="d/")["Contents"]:
        store.s3().delete_object(Bucket=owner.name, Key=one["Key"])
    write_deltalake(owner.location, staff(), storage_options=store.storage_options())
    assert not widens(owner, "--table", "s/d", "--start-version", "0")
    assert "the table that has replaced it" in json.dumps(widens(owner, "--reattach", "s/d", "--exempt", "on"))


def test_an_approval_covers_only_the_reviewed_version(store):
    owner = ViewOwner(store, "SELECT id FROM i")
    reader = owner.share_view()
    owner.define("SELECT id, mail FROM i")
    reviewed, revision = re.search(r"--approve-view '?(s/v@\d+)", owner.printed())[1], owner.info()["revision"]
    owner.define("SELECT id, mail, salary FROM i")
    for words in [reviewed], ["s/v", "--if-revision", str(revision)]:
        assert "review it again" in owner.refusal("--approve-view", *words)
    owner.follow_remedy("--mask", "salary=null")
    assert reader.pandas("v")[0] == {"id": 0, "mail": "MKmail00000", "salary": None}
