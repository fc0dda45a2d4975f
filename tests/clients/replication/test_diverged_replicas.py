"""A replica that has what its primary lacks stops, and each remedy that it names works."""

import datetime
import json
import re
import secrets
import shutil
import subprocess
import time

import pyarrow as pa
import pytest
from botocore.exceptions import ClientError
from harness.sites import add_standby, add_user, catalog, contents, replication, status, wait_current
from harness.store import free_port, wait_for


@pytest.fixture
def site(own_store):
    return lambda: own_store(n_drives=1, args=["--index-groups", "2"])


@pytest.fixture
def pair(site):
    primary, standby = site(), site()
    primary.s3().create_bucket(Bucket="data")
    put(primary, "old", bytes(1_000_000))
    add_standby(primary, standby)
    wait_current(primary)
    return primary, standby


def put(store, key, body=b"1", bucket="data"):
    store.s3().put_object(Bucket=bucket, Key=key, Body=body)


def read(store, key, bucket="data"):
    return store.s3().get_object(Bucket=bucket, Key=key)["Body"].read()


def keys(store):
    return [found["Key"] for found in store.s3().list_objects_v2(Bucket="data").get("Contents", [])]


def snapshot(store):
    """Returns a function that resets the store to this moment."""
    drive, saved = store.drives[0], store.home / "snapshot"
    store.kill()
    subprocess.run(["cp", "-a", "--sparse=always", drive, saved], check=True)
    store.start()

    def reset():
        store.kill()
        shutil.rmtree(drive)
        subprocess.run(["cp", "-a", "--sparse=always", saved, drive], check=True)
        store.start()

    return reset


def wait_state(primary, state):
    """Returns the replica's error."""
    wait_for(lambda: status(primary)["replicas"][0]["state"] == state, f"the replica is {state}")
    return status(primary)["replicas"][0]["error"]


def follow(primary, hint, word, *more):
    """Runs the command of a hint that has this word."""
    command = next(found for found in re.findall(r"`lakeport ([^`]+)`", hint) if word in found)
    names = {"PRIMARY": "it", "REPLICA": "other", "BUCKET": "data"}
    return primary.cli(*(names.get(part, part) for part in command.split()), *more)


def listed(done):
    return {line["name"]: line["effect"] for line in map(json.loads, done.stdout.splitlines())}


def refused(done, words):
    assert done.returncode != 0 and words in done.stderr, done


def metric(store, name):
    lines = store.get("/_lakeport/metrics")[1].splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith(f"lakeport_replication_{name}"))


def assert_equal(primary, standby, name="other"):
    wait_current(primary)
    assert contents(standby) == contents(primary)
    replication(primary, "verify", name, "--data")


def lose_a_write(primary):
    reset = snapshot(primary)
    put(primary, "lost")
    wait_current(primary)
    reset()
    return wait_state(primary, "diverged")


def add_copy(store, holder, verb="add", *options, check=True):
    key = holder.home / "copy.key"
    if not key.exists():
        key.write_text(secrets.token_hex(32))
        holder.s3().create_bucket(Bucket="copies")
    store.cli("alias", "set", "s3", holder.endpoint, holder.user, holder.password)
    return replication(store, verb, "s3/copies/lake", "--key-file", str(key), *options, check=check)


@pytest.mark.ci
def test_the_primary_fetches_what_it_lost_and_goes_on(pair):
    primary, standby = pair
    hint = lose_a_write(primary)
    refused(replication(primary, "resync", "other", check=False), "--discard-changes")
    assert listed(follow(primary, hint, "--dry-run", "--json")) == {"data/lost": "removed"}
    follow(primary, hint, "restore")
    assert "data/lost" in follow(primary, hint, "--discard-changes").stdout
    assert_equal(primary, standby)
    assert keys(standby) == ["lost", "old"]


def test_a_primary_that_wrote_past_its_loss_is_noticed_and_a_discard_converges(pair):
    primary, standby = pair
    add_user(primary, "leaver")
    reset = snapshot(primary)

    def write(word, n_objects):
        for n in range(n_objects):
            put(primary, str(n), word.encode() * 5000)
        primary.s3().create_bucket(Bucket=word)
        put(primary, "k", bucket=word)

    write("first", 4)
    primary.cli("admin", "key", "delete", "it", "leaver")
    primary.cli("table", "warehouse", "create", "it", "lake")
    catalog(primary).create_namespace("n")
    catalog(primary).create_table("n.t", pa.schema({"id": pa.int64()}))
    wait_current(primary)
    before = contents(standby)
    standby.kill()
    reset()
    write("second", 12)
    for n in range(4):
        add_user(primary, f"user{n}")
    standby.start()

    wait_state(primary, "diverged")
    wait_for(lambda: metric(primary, "diverged") == metric(standby, "standby_diverged") == 1, "the metrics say so")
    wait_for(lambda: all("replication is stopped" in str(store.health()) for store in pair), "health says so")
    for verb, *options in ["verify"], ["switchover", "--yes"]:
        refused(replication(primary, verb, "other", *options, check=False), "has lost")
    hint = status(standby)["standby"]["error"]
    changes = listed(follow(primary, hint, "--dry-run", "--json"))
    assert {"data/0", "data/3", "first", "first/k", "warehouse lake", "access key leaver"} <= set(changes)
    assert "data/old" not in changes and any(name.endswith("/n/t") for name in changes)
    assert contents(standby) == before and standby.cli_json("admin", "key", "list", "it", "leaver") == []
    standby.kill()
    wait_for(lambda: standby.endpoint in wait_state(primary, "diverged"), "the status names the outage")
    assert "--discard-changes" in wait_state(primary, "diverged")
    standby.start()

    follow(primary, hint, "--discard-changes")
    assert_equal(primary, standby)
    wait_for(lambda: not any("replication is stopped" in str(store.health()) for store in pair), "health is good")
    reset()
    wait_state(primary, "diverged")
    assert read(standby, "k", "second") == b"1"


def test_the_standby_is_promoted_and_the_failback_lists_what_goes(pair):
    primary, standby = pair
    lose_a_write(primary)
    put(primary, "meanwhile")
    replication(standby, "promote", "--yes")
    wait_for(lambda: status(primary)["role"] == "fenced", "the former primary is fenced")
    refused(add_standby(standby, primary, check=False), "--dry-run")
    assert listed(add_standby(standby, primary, "--dry-run", "--json")) == {"data/meanwhile": "removed"}
    assert (status(primary)["role"], status(standby)["replicas"]) == ("fenced", [])
    saved = str(standby.home / "meanwhile")
    standby.cli("cp", "other/data/meanwhile", saved)
    standby.cli("cp", saved, "it/data/meanwhile")
    add_standby(standby, primary, "--discard-changes")
    assert_equal(standby, primary)
    replication(standby, "switchover", "other", "--yes")
    assert_equal(primary, standby, "it")
    assert keys(primary) == ["lost", "meanwhile", "old"]


def test_a_revocation_during_a_pause_is_kept_also_by_a_replica_that_is_added_again(pair):
    primary, standby = pair
    add_user(primary, "leaver")
    wait_current(primary)
    replication(primary, "pause", "other")
    reset = snapshot(primary)
    primary.cli("admin", "key", "delete", "it", "leaver")
    wait_for(lambda: not standby.cli_json("admin", "key", "list", "it", "leaver"), "the key is revoked")
    reset()
    wait_state(primary, "diverged")
    replication(primary, "remove", "other")
    refused(add_standby(primary, standby, check=False), "leaver")
    primary.cli("admin", "key", "delete", "it", "leaver")
    add_standby(primary, standby, "--discard-changes")
    assert_equal(primary, standby)


def test_a_replica_that_is_rolled_back_or_loses_nothing_goes_on_unaided(pair):
    primary, standby = pair
    reset = snapshot(standby)
    put(primary, "new")
    primary.s3().delete_object(Bucket="data", Key="old")
    add_user(primary, "later")
    wait_current(primary)
    reset()
    wait_for(lambda: keys(standby) == ["new"], "the standby has caught up")
    assert_equal(primary, standby)

    standby.kill()
    put(primary, "unsent")
    reset = snapshot(primary)
    standby.start()
    wait_current(primary)
    reset()
    put(primary, "newest")
    assert_equal(primary, standby)


def test_confirming_a_restored_backup_discards_nothing(pair, tmp_path):
    primary, standby = pair
    (tmp_path / "key").write_text(secrets.token_hex(32))
    (tmp_path / "backups").mkdir()
    folder, key = str(tmp_path / "backups"), ("--key-file", str(tmp_path / "key"))
    primary.cli("admin", "backup", "configure", "it", folder, *key, "--every", "off")
    primary.cli("admin", "backup", "create", "it")
    put(primary, "lost")
    wait_current(primary)
    primary.terminate()
    primary.cli("admin", "backup", "restore", folder, str(primary.drives[0]), *key, "--overwrite-metadata", "--yes")
    hint = wait_state(primary.start(), "diverged")
    refused(replication(primary, "resync", "other", "--discard-changes", check=False), "backup confirm")
    primary.cli("admin", "backup", "confirm", "it", "--yes")
    primary.restart()
    wait_state(primary, "diverged")
    follow(primary, hint, "restore")
    follow(primary, hint, "--discard-changes")
    assert_equal(primary, standby)
    assert keys(standby) == ["lost", "old"]


@pytest.mark.parametrize("promoted", ["ahead", "behind"])
def test_of_two_standbys_only_the_one_that_is_ahead_needs_the_flag(pair, site, promoted):
    (primary, ahead), behind = pair, site()
    add_standby(primary, behind, "--name", "behind")
    wait_current(primary)
    replication(primary, "remove", "behind")
    primary.restart()
    put(primary, "new")
    primary.s3().delete_object(Bucket="data", Key="old")
    wait_current(primary)
    primary.kill()
    if promoted == "behind":
        replication(behind, "promote", "--yes")
        refused(add_standby(behind, ahead, check=False), "data/new would be removed")
        assert (status(ahead)["epoch"], keys(ahead)) == (0, ["new"])
    replication(ahead, "promote", "--yes")
    add_standby(ahead, behind, *["--discard-changes"] * (promoted == "behind"))
    assert_equal(ahead, behind)
    assert keys(behind) == ["new"]


@pytest.mark.parametrize("how", ["flag", "removal"])
def test_a_drilled_standby_rejoins_without_a_full_copy(pair, how):
    primary, standby = pair
    primary.s3().create_bucket(Bucket="spare")
    wait_current(primary)
    sent = metric(primary, "sent_bytes_total")
    for n in range(2):
        if how == "removal":
            replication(primary, "remove", "other")
        replication(standby, "promote", "--yes", *["--drill"] * (how == "flag"))
        for key in "drill", "both":
            put(standby, key, b"drill")
        standby.s3().delete_bucket(Bucket="spare")
        refused(add_standby(standby, primary, check=False), "drill")
        put(primary, "both", f"production {n}".encode())
        if how == "flag":
            hint = wait_state(primary, "drill")
            refused(replication(standby, "promote", "--yes", check=False), "--force")
            done = follow(primary, hint, "--discard-changes")
        else:
            refused(add_standby(primary, standby, check=False), "--discard-changes")
            done = add_standby(primary, standby, "--discard-changes")
        assert "data/drill" in done.stdout
        assert_equal(primary, standby)
        assert [(found["role"], found["epoch"]) for found in map(status, pair)] == [("primary", 0), ("standby", 0)]
        with pytest.raises(ClientError, match="read-only"):
            put(standby, "late")
    assert metric(primary, "sent_bytes_total") - sent < 1000


@pytest.mark.parametrize("how", ["drill", "removal"])
def test_a_standby_that_rejoins_keeps_its_recovery_window(pair, how):
    primary, standby = pair
    put(primary, "mistake")
    before = datetime.datetime.now(datetime.UTC).isoformat()
    primary.s3().delete_object(Bucket="data", Key="mistake")
    put(primary, "later")
    replication(primary, "verify", "other")
    wait_current(primary)
    if how == "drill":
        replication(standby, "promote", "--yes", "--drill")
        put(standby, "old", b"drill")
        put(standby, "drill")
    else:
        replication(primary, "remove", "other")
        # The sender may finish one more round after the removal, and the standby would then have every change of that time.
        primary.restart()
    during = datetime.datetime.now(datetime.UTC).isoformat()
    if how == "drill":
        replication(primary, "resync", "other", "--discard-changes")
    else:
        add_standby(primary, standby)
    assert_equal(primary, standby)
    restore = ("admin", "restore", "run", "it", "data", "--from", "other", "--at")
    refused(primary.cli(*restore, during, check=False), "every change")
    primary.cli(*restore, before)
    assert (read(primary, "mistake"), read(primary, "old")) == (b"1", bytes(1_000_000)) and "drill" not in keys(primary)


def test_the_window_of_a_standby_expires(pair):
    primary, standby = pair

    def held():
        return standby.cli_json("admin", "recovery-window", "info", "it")[0]["heldBytes"]

    primary.s3().delete_object(Bucket="data", Key="old")
    wait_for(lambda: held() >= 1_000_000, "the standby keeps the object")
    standby.cli("admin", "config", "set", "it", "replication.recovery_window", "1s", "--yes")
    wait_for(lambda: held() == 0, "the object expires")


def test_a_store_that_was_rebuilt_for_a_drill_does_not_fence_the_primary_unasked(site):
    primary, holder, new = site(), site(), site()
    primary.s3().create_bucket(Bucket="data")
    add_copy(primary, holder)
    wait_current(primary)
    replication(primary, "pause", "s3")
    add_copy(new, holder, "rebuild")
    # The service's times have whole seconds.
    rebuilt = time.time()
    wait_for(lambda: time.time() > rebuilt + 1, "a second has passed")
    replication(primary, "resume", "s3")
    put(primary, "later")
    wait_current(primary)
    refused(add_copy(new, holder, "add", "--discard-changes", check=False), "Another store still writes to this backup")
    put(primary, "still-primary")
    wait_current(primary)
    add_copy(new, holder, "add", "--discard-changes", "--yes")
    assert [one["name"] for one in status(new)["replicas"]] == ["s3"]


def test_a_copy_in_s3_stops_too(site):
    primary, holder, new = site(), site(), site()
    primary.s3().create_bucket(Bucket="data")
    add_copy(primary, holder)
    wait_current(primary)
    hint = lose_a_write(primary)
    assert listed(follow(primary, hint, "--dry-run", "--json")) == {"data/lost": "removed"}
    add_copy(new, holder, "rebuild")
    assert keys(new) == ["lost"]
    follow(primary, hint, "restore")
    follow(primary, hint, "--discard-changes")
    put(primary, "after-the-rebuild")
    wait_current(primary)
    replication(primary, "verify", "s3", "--data")
    refused(add_copy(new, holder, check=False), "changes that this store lacks")
    put(primary, "not-fenced")
    wait_current(primary)


def test_a_new_address_credential_or_bucket(site):
    primary, standby, holder = site(), site(), site()
    for name in "data", "more", "rest":
        primary.s3().create_bucket(Bucket=name)
        put(primary, "k", bucket=name)
    add_standby(primary, standby, "--bucket", "data")
    add_copy(primary, holder)
    wait_current(primary)
    add_user(holder, "writer", "--policy", "readwrite")
    add_user(holder, "reader", "--policy", "readonly")
    for name in "writer", "reader":
        primary.cli("alias", "set", name, holder.endpoint, name, f"{name}-secret")
    for words, error in {
        f"other --endpoint {holder.endpoint}": "nothing was changed",
        "other --credentials writer": "key of its own",
        "other --add-bucket none": "does not exist",
        "s3 --credentials reader": "nothing was changed",
        "other": "required",
    }.items():
        refused(replication(primary, "update", *words.split(), check=False), error)

    n_comparisons = metric(primary, "comparisons_total")
    standby.kill()
    standby.port = free_port()
    standby.endpoint = f"http://127.0.0.1:{standby.port}"
    replication(primary, "update", "other", "--endpoint", standby.start().endpoint)
    replication(primary, "update", "s3", "--credentials", "writer")
    put(primary, "moved")
    wait_current(primary)
    assert keys(standby) == ["k", "moved"] and metric(primary, "comparisons_total") == n_comparisons
    replication(primary, "update", "other", "--add-bucket", "more")
    wait_current(primary)
    assert {name[0] for name in contents(standby)} == {"data", "more"} and read(standby, "k", "more") == b"1"
    replication(primary, "update", "other", "--all-buckets")
    assert_equal(primary, standby)

    replication(primary, "switchover", "other", "--yes")
    standby.cli("alias", "set", "it", standby.endpoint, standby.user, standby.password)
    standby.s3().delete_object(Bucket="data", Key="moved")
    add_copy(standby, holder)
    wait_current(standby)
