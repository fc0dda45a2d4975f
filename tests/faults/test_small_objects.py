"""The space that small objects take at 8+4."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.content import body_of
from harness.store import wait_for, wipe

BUCKET = "space"


def used_bytes(store):
    metrics = store.get("/_lakeport/metrics")[1]
    return sum(float(value) for value in re.findall(r"^lakeport_drive_used_bytes\{.*\} (\S+)", metrics, re.M))


def settled_used_bytes(store, at_least):
    """Each drive publishes its figure once a second."""
    def rounds():
        seen.append(used_bytes(store))
        return seen[-1] >= at_least and seen[-25:] == [seen[-1]] * 25
    seen = []
    wait_for(rounds, "the used bytes are published", 60)
    return seen[-1]


def put_all(s3, bodies):
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda key: s3.put_object(Bucket=BUCKET, Key=key, Body=bodies[key]), bodies))


def assert_readable(s3, bodies):
    for key, body in bodies.items():
        assert s3.get_object(Bucket=BUCKET, Key=key)["Body"].read() == body, key
        assert s3.get_object(Bucket=BUCKET, Key=key, Range="bytes=6000-15000")["Body"].read() == body[6000:15001], key


@pytest.mark.ci
def test_small_objects_take_little_space_and_survive_four_drives(make_store):
    store = make_store(n_drives=12).start()
    s3, bodies, used = store.s3(), {}, 0
    s3.create_bucket(Bucket=BUCKET)
    for size, most in [(20_000, 3), (102_400, 2)]:
        batch = {f"{size}/{n}": body_of(f"{size}/{n}", size) for n in range(12)}
        put_all(s3, batch)
        before, used = used, settled_used_bytes(store, used + 1.5 * size * len(batch))
        assert used - before <= most * size * len(batch), f"{(used - before) / size / len(batch):.2f} bytes per byte at {size}"
        bodies |= batch

    parts = [body_of("first part", 5 << 20), body_of("last part", 30_000)]
    upload = {"Bucket": BUCKET, "Key": "parts", "UploadId": s3.create_multipart_upload(Bucket=BUCKET, Key="parts")["UploadId"]}
    done = [{"PartNumber": n, "ETag": s3.upload_part(**upload, PartNumber=n, Body=part)["ETag"]} for n, part in enumerate(parts, 1)]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": done})
    bodies["parts"] = b"".join(parts)

    store.kill()
    for drive in store.drives[-4:]:
        wipe(drive, "content")
    assert_readable(store.start().s3(), bodies)
