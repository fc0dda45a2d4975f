"""Replication with a site, or an off-site backup, that is below the oldest supported feature level.

The binary of the last release stands for such a site: it opens a recorded store, and is held at a low level.
"""

import contextlib
import json
import secrets

import pytest
from compat import distributed, release
from harness.faulty_s3 import FaultyS3
from harness.last_release import OLD, needs_old
from harness.sites import replication, status, wait_current
from harness.store import BINARY, Store, wait_for

pytestmark = [needs_old, pytest.mark.release_only("needs the binary of the last release")]

HOLD = "LAKEPORT_HOLD_FEATURE_LEVEL"


def level(store):
    return store.cli_json("admin", "cluster", "info", "it")[0]["featureLevel"]


def read(store, bucket, key):
    return store.s3().get_object(Bucket=bucket, Key=key)["Body"].read()


@pytest.mark.parametrize(
    ("commit", "old_role", "words"),
    [
        ("566f0a91", "standby", "the standby is below feature level 20"),
        ("1a1af416", "standby", "below its source's feature level 20"),
        ("566f0a91", "primary", "the primary is below feature level 20"),
        ("1a1af416", "primary", "the primary is below feature level 20"),
    ],
)
def test_a_site_below_the_oldest_level_is_refused_until_it_rises(tmp_path, commit, old_role, words):
    recorded = release.RELEASES / commit
    release.extract(recorded, tmp_path)
    with contextlib.closing(Store(tmp_path)) as primary, release.surroundings(primary) as standby:
        old, new = (standby, primary) if old_role == "standby" else (primary, standby)
        old.binary = OLD
        old.env[HOLD] = (recorded / "feature-level").read_text().strip()
        new.env[HOLD] = "20"
        standby.start()
        primary.start()
        wait_for(lambda: words in json.dumps(status(primary)), "the status names the cause")
        assert "feature_level.hold" in json.dumps(status(primary))

        old.cli("admin", "config", "reset", "it", "feature_level.hold")
        wait_for(lambda: level(old) == 20, "the site has risen")
        distributed.connect(primary, standby)
        primary.s3().put_object(Bucket="files", Key="later", Body=b"later")
        wait_current(primary)
        assert read(standby, "files", "later") == b"later"
        replication(primary, "verify", "other", "--data")


def test_a_backup_of_protocol_1_is_continued_and_rebuilt(make_store, tmp_path):
    key = tmp_path / "copy.key"
    key.write_text(secrets.token_hex(32))
    bodies = {name: secrets.token_bytes(200_000) for name in ("kept", "deleted", "later")}
    with contextlib.closing(FaultyS3()) as service:

        def run(store, verb):
            store.cli("alias", "set", "s3", store.endpoint, store.user, store.password)
            replication(store, verb, "s3/copies", "--endpoint", service.endpoint, "--key-file", str(key))

        def rebuilt():
            store = make_store(n_drives=1).start()
            run(store, "rebuild")
            keys = [found["Key"] for found in store.s3().list_objects_v2(Bucket="backed-up")["Contents"]]
            return {name: read(store, "backed-up", name) for name in keys}

        primary = make_store(env={HOLD: "13"})
        release.extract(release.RELEASES / "aafda74", primary.home)
        primary.binary = OLD
        primary.start()
        wait_for(lambda: level(primary) == 13, "the store can replicate")
        primary.s3().create_bucket(Bucket="backed-up")
        for name in "kept", "deleted":
            primary.s3().put_object(Bucket="backed-up", Key=name, Body=bodies[name])
        run(primary, "add")
        wait_current(primary)
        primary.terminate()
        assert not service.names("spare/")
        assert rebuilt() == {name: bodies[name] for name in ("kept", "deleted")}

        primary.binary = BINARY
        del primary.env[HOLD]
        primary.start()
        primary.s3().put_object(Bucket="backed-up", Key="later", Body=bodies["later"])
        primary.s3().delete_object(Bucket="backed-up", Key="deleted")
        wait_current(primary)
        replication(primary, "verify", "s3", "--data")
        primary.terminate()
        assert service.names("spare/site")
        assert rebuilt() == {name: bodies[name] for name in ("kept", "later")}
