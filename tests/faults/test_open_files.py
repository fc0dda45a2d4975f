"""Open files follow the process's limit, not the stored bytes; and a segment file that goes missing is noticed."""

import os
import subprocess
from pathlib import Path

import pytest
from botocore.exceptions import ClientError
from harness.content import body_of
from harness.store import BINARY, wait_for

pytestmark = pytest.mark.release_only("the Rust tests of the drive cover the feature")

BUCKET, LIMIT, N_OBJECTS = "files", 128, 32


@pytest.fixture
def store(make_store):
    """One drive of 1 GiB, which has segments of 4 MiB, on a private file system."""
    if subprocess.run(["unshare", "-rm", "true"]).returncode:
        pytest.skip("needs a mount namespace")
    store = make_store(n_drives=1)
    store.drives[0].mkdir()
    script = f'mount -t tmpfs -o size=1g none "$0" && exec prlimit --nofile={LIMIT}:{LIMIT} "$@"'
    words = ["-rm", "sh", "-c", script, str(store.drives[0]), BINARY, *store.command()]
    store.binary, store.command = "unshare", lambda: words
    return store.start()


def open_segments(store):
    listing = subprocess.run(["ls", "-l", f"/proc/{store.process.pid}/fd"], capture_output=True, text=True).stdout
    return listing.count("/segment.")


def test_a_store_has_more_segments_than_open_files_and_finds_a_missing_one(store):
    s3, body = store.s3(), body_of("large", 3 << 20)
    s3.create_bucket(Bucket=BUCKET)
    for n in range(N_OBJECTS):
        s3.put_object(Bucket=BUCKET, Key=f"k{n}", Body=body)
    for n in range(N_OBJECTS):
        assert s3.get_object(Bucket=BUCKET, Key=f"k{n}")["Body"].read() == body
    data = Path(f"/proc/{store.process.pid}/root{store.drives[0]}/lakeport/data")
    assert len(list(data.glob("segment.*"))) >= N_OBJECTS
    # An eighth of the limit, and the segments being written.
    wait_for(lambda: 0 < open_segments(store) <= LIMIT // 8 + 3, "idle segments are closed", 10)

    os.remove(data / "segment.00000000")
    with pytest.raises(ClientError):
        s3.get_object(Bucket=BUCKET, Key="k0")
    wait_for(lambda: "segment.00000000 is missing" in store.log(), "the loss is reported", 30)
    if os.environ.get("LAKEPORT_FAULTS") != "long":
        return
    wait_for(lambda: "rebuilding the extent map" in store.log(), "the drive is reopened", 60)
    store.wait_drive(store.drives[0], "ok")
    s3.put_object(Bucket=BUCKET, Key="again", Body=body)
    for key in ("again", "k5"):
        assert s3.get_object(Bucket=BUCKET, Key=key)["Body"].read() == body
