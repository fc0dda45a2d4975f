"""A change that lets recipients read more than a share's restrictions suggest needs a confirmation, once."""

import pytest
import yaml
from harness.rule_owner import Owner
from harness.store import Store
from harness.view_owner import ViewOwner, staff

OWN_REGION = "--row-filter", "region = current_recipient('region')"


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    started = Store(tmp_path_factory.mktemp("store"), n_drives=1).start()
    yield started
    started.close()


def apply(owner, share, *options):
    file = owner.store.home / f"{owner.name}.yaml"
    file.write_text(yaml.safe_dump({"shares": [share]}))
    return owner.store.cli("apply", "it", "-f", file, *options, check=False)


def exported(owner):
    shares = yaml.safe_load(owner.store.cli("apply", "it", "--export").stdout)["shares"]
    return next(share for share in shares if share["name"] == owner.name)


def assert_asks_once(owner, sentence, *change):
    assert sentence in owner.refusal(*change)
    assert sentence in owner.store.cli("share", "update", owner.path, *change, "--dry-run").stdout
    assert sentence not in owner.update(*change, "--yes")
    assert sentence in str(owner.info()["notes"])
    done = apply(owner, exported(owner) | {"description": "another change"})
    assert done.returncode == 0, done.stderr


@pytest.mark.ci
def test_a_table_or_volume_that_ignores_the_recipient(store):
    owner = Owner(store, staff()).share(*OWN_REGION)
    add = "--add", f"s:later:delta:{owner.name}:d", "--mask", "mail=null"
    assert_asks_once(owner, "Every recipient reads the same rows of s.later", *add)
    assert_asks_once(owner, "Every recipient reads all files of s.docs", "--add", f"s:docs:volume:{owner.name}:docs")
    owner.update("--add", f"s:open:delta:{owner.name}:d", "--mask", "mail=null", "--exempt", "on")


def test_a_volume_over_withheld_history(store):
    owner = Owner(store, staff()).share()
    assert_asks_once(owner, "opens the withheld history of table 's.d'", "--add", f"s:log:volume:{owner.name}:d/_delta_log")


def test_a_source_that_would_share_a_copy(store):
    owner = Owner(store, staff())
    store.cli("share", "create", owner.path, "s", f"*:iceberg:{owner.name}:n", *OWN_REGION)
    assert_asks_once(owner, "A copy of s.i under another name", "--table", "s/i", "--mask", "salary=null")


def test_a_view_and_its_base_table_in_either_order(store):
    sentence = "The base table of the view s.v is also shared, as s.i"
    owner = ViewOwner(store, "SELECT id FROM i")
    store.cli("share", "create", owner.path, "s", f"*:iceberg:{owner.name}:n")
    assert_asks_once(owner, sentence, "--add", f"s:{owner.path}/n/v")

    owner = ViewOwner(store, "SELECT id FROM i")
    owner.share_view()
    assert_asks_once(owner, sentence, "--add", f"s:*:iceberg:{owner.name}:n", "--exempt", "on")


def test_a_table_that_is_restricted_in_another_schema_leaves_its_source(store):
    owner = Owner(store, staff())
    store.cli("share", "create", owner.path, "s", f"*:iceberg:{owner.name}:n")
    reader = owner.recipient()
    assert reader.ask("i").ok
    assert "would bypass the restriction" in owner.update("--add", f"masked:i:iceberg:{owner.name}:n:i", "--mask", "salary=null")
    assert reader.ask("i").status_code == 404


def test_a_file_that_leaves_a_table_to_its_source(store):
    owner = Owner(store, staff())
    namespace = {"warehouse": owner.name, "namespace": "n"}
    table = {"name": "i", "iceberg": namespace | {"table": "i"}, "options": {"masks": {"salary": "null"}}}
    schema = {"name": "s", "source": {"iceberg": namespace, "options": {"exempt": True}}}
    assert apply(owner, {"name": owner.name, "schemas": [schema | {"tables": [table]}]}).returncode == 0
    without, before = {"name": owner.name, "schemas": [schema]}, owner.info()
    refused = apply(owner, without)
    assert refused.returncode and "s.i stays shared" in refused.stderr and owner.info() == before
    assert apply(owner, without, "--yes").returncode == apply(owner, without).returncode == 0
