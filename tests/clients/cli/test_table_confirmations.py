"""A script that removes what recipients read, or what they may read, has to confirm that."""

import json

import pyarrow as pa
import pytest
from harness.rule_owner import Owner
from harness.store import Store

pytestmark = pytest.mark.ci


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    store = Store(tmp_path_factory.mktemp("store"), n_drives=1).start()
    policy = store.home / "policy.json"
    statement = {"Effect": "Allow", "Action": ["s3:*", "s3tables:*"], "Resource": ["*"]}
    policy.write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    store.cli("admin", "policy", "create", "it", "data", str(policy))
    store.cli("admin", "user", "create", "it", "writer", "--policy", "data")
    (key,) = store.cli_json("admin", "key", "create", "it", "writer")
    store.cli("alias", "set", "writer", store.endpoint, key["accessKey"], key["secretKey"])
    yield store
    store.close()


@pytest.fixture
def owner(store):
    return Owner(store, pa.table({"id": [1, 2]}))


def question(store, *words):
    done = store.cli(*words, check=False)
    assert done.returncode == 2 and "--yes" in done.stderr, done
    return done.stderr


def test_a_purge_names_the_shares_and_a_plain_drop_warns_of_them(store, owner):
    reader = owner.share().recipient()
    drop = "table", "remove", f"{owner.path}/n/i"
    assert f"{owner.name} (as s.i)" in question(store, *drop, "--purge")
    assert len(reader.rows("i")) == 2
    assert "[TableNotShared]" in store.cli(*drop).stderr
    assert not reader.ask("i").ok


def test_yes_confirms_wherever_force_does(store, owner):
    for words in ("table", "remove", f"{owner.path}/d", "--purge"), ("table", "dropped", "release", f"{owner.path}/d"):
        question(store, *words)
        store.cli(*words, "--yes")
    assert store.cli_json("table", "dropped", "list", owner.path) == []


def test_the_question_names_the_shares_that_go_on_serving_a_purged_table(store, owner):
    owner.share("--publish", "manual")
    assert "go on serving" in question(store, "table", "remove", f"{owner.path}/d", "--purge")


def test_a_file_of_a_shared_table_is_removed_only_with_a_confirmation(store, owner):
    reader = owner.share().recipient()
    commit = f"{owner.path}/d/_delta_log/{0:020}.json"
    for words in [commit], ["--recursive", f"{owner.path}/d"]:
        assert f"{owner.name} (as s.d)" in question(store, "rm", *words)
    assert len(reader.rows("d")) == 2
    store.cli("rm", "--yes", commit)


def test_shares_that_cannot_be_listed_are_unknown_and_not_absent(store, owner):
    path = f"writer/{owner.name}"
    assert "not known which shares" in question(store, "table", "remove", f"{path}/n/i", "--purge")
    assert "not known which shares" in store.cli("table", "remove", f"{path}/n/i", "--dry-run").stderr
    assert "not known which shares" in question(store, "rm", f"{path}/d/_delta_log/{0:020}.json")
    store.s3().put_object(Bucket=owner.name, Key="notes.txt", Body=b"")
    store.cli("rm", f"{path}/notes.txt")
