"""A wrong clock ends no stream of an Iceberg table whose data and metadata are in different key ranges."""

import uuid

import delta_sharing
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
from harness.movable_clock import MovableClock
from harness.rule_owner import Owner


@pytest.mark.ci
def test_the_feed_tells_a_clock_jump_from_an_overwrite(make_store):
    store = make_store()
    clock = MovableClock(store)
    owner = Owner(store.start(), pa.table({"id": [0]})).share_history("--rewrite", "on")
    reader, table = owner.recipient(), owner.iceberg()
    bucket, folder = table.location().removeprefix("s3://").split("/", 1)
    store.cli("admin", "range", "split", f"it/{bucket}", "--at", f"{folder}/metadata", "--wait")
    # The data's key range counts further than the metadata's.
    s3 = store.s3()
    for n in range(100):
        s3.put_object(Bucket=bucket, Key=f"{folder}/data/other-{n}")

    def put(name, *ids, ahead_s=0):
        path = f"{table.location()}/data/{name}"
        clock.move(seconds=ahead_s)
        with table.io.new_output(path).create(overwrite=True) as file:
            pq.write_table(pa.table({"id": ids}), file)
        clock.move()
        return path

    def feed(version):
        url = f"{reader.profile}#{reader.share}.s.i"
        return delta_sharing.load_table_changes_as_pandas(url, starting_version=version, ending_version=version)["id"].tolist()

    def assert_refused(version):
        with pytest.raises(requests.HTTPError, match="overwritten"):
            feed(version)

    generated = f"00000-0-{uuid.uuid4()}.parquet"
    table.add_files([put("landing.parquet", 1)])
    table.add_files([put(generated, 2, ahead_s=30)])
    assert (feed(2), feed(3)) == ([1], [2])

    put("landing.parquet", 6, ahead_s=-60)
    assert_refused(2)
    put("landing.parquet", 3, ahead_s=60)
    assert_refused(2)
    put(generated, 4, 5, ahead_s=60)
    assert_refused(3)
