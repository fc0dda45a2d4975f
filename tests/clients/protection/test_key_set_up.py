"""No client makes a single node's data depend on a key that its administrator has not set up, and its files are private."""

import os
import secrets
import shutil
import stat
import subprocess
from contextlib import closing

import pytest
import requests
from botocore.exceptions import ClientError
from harness.faulty_s3 import FaultyS3
from harness.sites import CUSTOMER_KEY, add_standby, replication, wait_current
from harness.store import BINARY, Store

COMMAND = "lakeport admin kms create"
SSE_S3 = {"ServerSideEncryption": "AES256"}


@pytest.fixture
def store(tmp_path):
    """A node without a named key file, which is not started yet."""
    (home := tmp_path / "bare").mkdir()
    with closing(Store(home, n_drives=1, args=["--index-groups", "2"])) as bare:
        bare.names_key_file = False
        yield bare


def assert_refused(call, **arguments):
    with pytest.raises(ClientError, match=COMMAND) as refusal:
        call(**arguments)
    assert refusal.value.response["ResponseMetadata"]["HTTPStatusCode"] == 400


@pytest.mark.ci
def test_a_single_node_accepts_sse_once_an_administrator_has_created_a_key(store):
    s3 = store.start().s3()
    at = {"Bucket": "data", "Key": "k"}
    s3.create_bucket(Bucket="data")
    s3.put_object(Bucket="data", Key="plain", Body=b"1")
    s3.put_object(Bucket="data", Key="own-key", Body=b"1", **CUSTOMER_KEY)
    for algorithm in "AES256", "aws:kms":
        assert_refused(s3.put_object, **at, ServerSideEncryption=algorithm)
        assert_refused(s3.create_multipart_upload, **at, ServerSideEncryption=algorithm)
        assert_refused(s3.copy_object, **at, CopySource="data/plain", ServerSideEncryption=algorithm)
        rules = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": algorithm}}]}
        assert_refused(s3.put_bucket_encryption, Bucket="data", ServerSideEncryptionConfiguration=rules)
    fields = {"x-amz-server-side-encryption": "AES256"}
    form = s3.generate_presigned_post(**at, Fields=dict(fields), Conditions=[fields])
    posted = requests.post(form["url"], data=form["fields"], files={"file": b"1"})
    assert posted.status_code == 400 and COMMAND in posted.text
    store.cli("table", "warehouse", "create", "it", "lake")
    for words in "admin config set it encryption.default sse-s3", "table encrypt set SSE-S3 it/lake":
        done = store.cli(*words.split(), check=False)
        assert done.returncode != 0 and COMMAND in done.stderr
    assert not list(store.home.rglob("*.keys"))

    store.cli("admin", "kms", "create", "it", "finance")
    (key_file,) = store.home.rglob("*.keys")
    saved = key_file.read_text()
    s3.put_object(**at, Body=b"x" * 100_000, **SSE_S3)
    store.kill()
    shutil.rmtree(store.home / "state")
    key_file.parent.mkdir(parents=True)
    key_file.write_text(saved)
    assert store.start().s3().get_object(**at)["Body"].read() == b"x" * 100_000


def test_the_default_key_file_of_a_package_is_no_choice(store):
    key_file = store.home / "volume/master.keys"
    store.env["LAKEPORT_KMS_DEFAULT_KEY_FILE"] = str(key_file)
    s3 = store.start().s3()
    s3.create_bucket(Bucket="data")
    assert_refused(s3.put_object, Bucket="data", Key="k", **SSE_S3)
    store.cli("admin", "kms", "create", "it", "lakeport")
    s3.put_object(Bucket="data", Key="k", **SSE_S3)
    assert "lakeport 1 " in key_file.read_text()


@pytest.fixture
def primary(own_store):
    started = own_store(n_drives=1, args=["--index-groups", "2"])
    started.s3().create_bucket(Bucket="data")
    started.s3().put_object(Bucket="data", Key="k", Body=b"1", **SSE_S3)
    return started


def test_a_rebuild_with_encrypted_objects_needs_a_key(primary, store, tmp_path):
    (tmp_path / "copy.key").write_text(secrets.token_hex(32))
    with closing(FaultyS3()) as service:
        address = "s3/copies", "--endpoint", service.endpoint, "--key-file", str(tmp_path / "copy.key")
        for one in primary, store.start():
            one.cli("alias", "set", "s3", one.endpoint, one.user, one.password)
        replication(primary, "add", *address)
        wait_current(primary)
        primary.kill()
        assert COMMAND in replication(store, "rebuild", *address, check=False).stderr
        store.cli("admin", "kms", "create", "it", "lakeport")
        replication(store, "rebuild", *address)
    assert store.s3().get_object(Bucket="data", Key="k")["Body"].read() == b"1"


def test_a_promotion_names_its_losses_and_the_key_file_before_it_is_confirmed(primary, store):
    add_standby(primary, store.start())
    wait_current(primary)
    assert "becomes read-only" in replication(primary, "switchover", "other", check=False).stderr
    primary.kill()
    asked = replication(store, "promote", check=False)
    assert asked.returncode != 0 and "may be missing" in asked.stderr and "key file" in asked.stderr
    assert store.cli_json("admin", "replication", "status", "it")[0]["role"] == "standby"
    assert "may be missing" in replication(store, "promote", "--yes").stderr
    assert store.s3().get_object(Bucket="data", Key="k")["Body"].read() == b"1"


def mode(path):
    return stat.S_IMODE(path.stat().st_mode)


@pytest.fixture
def usual_umask():
    before = os.umask(0o022)
    yield
    os.umask(before)


@pytest.mark.ci
@pytest.mark.usefixtures("usual_umask")
def test_the_files_of_a_node_are_private_also_after_an_upgrade(store, tmp_path):
    meta = store.home / "meta"
    shared = store.home / "shared-meta"
    store.args += ["--meta-dir", f"{meta},{shared}"]
    store.start().s3().create_bucket(Bucket="data")
    store.s3().put_object(Bucket="data", Key="k", Body=b"small")
    (tmp_path / "key").write_text(secrets.token_hex(32))
    backups = tmp_path / "backups"
    store.cli("admin", "backup", "configure", "it", str(backups), "--key-file", str(tmp_path / "key"), "--every", "off")
    store.cli("admin", "backup", "create", "it")
    store.kill()
    folders = [store.drives[0] / "lakeport", meta, store.home / "state/lakeport", *shared.glob("store-*")]
    assert len(folders) == 4
    assert [path for folder in [*folders, backups] for path in [folder, *folder.rglob("*")] if mode(path) & 0o077] == []

    with (tmp_path / "survey.json").open("w") as survey:
        words = "admin", "backup", "survey", store.drives[0], "--meta-dir", f"{meta},{shared}"
        subprocess.run([BINARY, *words], env=store.env, stdout=survey, check=True)
    assert mode(tmp_path / "survey.json") == 0o600

    (shared / "of-others").mkdir()
    for folder in [*folders, shared]:
        folder.chmod(0o755)
    store.start()
    assert [mode(folder) for folder in [*folders, shared, shared / "of-others"]] == [0o700] * 4 + [0o755] * 2
