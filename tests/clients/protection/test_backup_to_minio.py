"""Backups and access snapshots in another S3 service, whose bucket has a default retention."""

import secrets

import pytest
from harness.gauges import metric
from harness.store import wait_for
from minio_server import ROOT, Minio

pytestmark = pytest.mark.release_only("needs a MinIO server")


@pytest.mark.needs("minio")
def test_uploads_have_checksums_and_a_later_revocation_is_restored(own_store, tmp_path, request):
    minio, store = Minio(tmp_path), own_store(n_drives=1)
    request.addfinalizer(minio.close)
    minio.wait_ready()
    s3, retention = minio.s3(), {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    s3.put_object_lock_configuration(Bucket="locked", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": retention})
    (key := tmp_path / "key").write_text(secrets.token_hex(32))
    (secret := tmp_path / "secret").write_text(ROOT[1])
    options = ["--key-file", str(key), "--endpoint", minio.endpoint, "--access-key", ROOT[0], "--secret-file", str(secret)]
    store.cli("admin", "user", "create", "it", "ann")
    store.cli("admin", "backup", "configure", "it", "s3://locked/lake", *options, "--every", "off")
    store.cli("admin", "backup", "create", "it")
    revision = store.cli_json("admin", "user", "update", "it", "ann", "--disable")[0]["revision"]
    wait_for(lambda: metric(store, "lakeport_backup_access_revision") >= revision, "the access snapshot is written")
    store.terminate()
    for one in s3.list_objects_v2(Bucket="locked")["Contents"]:
        assert "ChecksumSHA256" in s3.head_object(Bucket="locked", Key=one["Key"], ChecksumMode="ENABLED")

    store.drives[0].rename(tmp_path / "lost")
    store.drives[0].mkdir()
    store.cli("admin", "backup", "restore", "s3://locked/lake", str(store.drives[0]), *options, "--new-drives", "--yes")
    assert store.start().cli_json("admin", "user", "info", "it", "ann")[0]["enabled"] is False
