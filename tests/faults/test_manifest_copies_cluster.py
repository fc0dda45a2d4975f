"""Every node serves the manifest copies that another one has named, also during and after a rolling upgrade."""

import boto3
import pyarrow as pa
import pytest
from harness.last_release import OLD, needs_old
from harness.rule_owner import Owner
from harness.rule_readers import Reader, data_files
from harness.store import BINARY, wait_for


def rows(*numbers):
    return pa.table({"id": numbers})


def read_at(node, table, uri):
    config = table.io.properties
    s3 = boto3.client("s3", endpoint_url=node.endpoint, region_name="us-east-1", aws_access_key_id=config["s3.access-key-id"],
                      aws_secret_access_key=config["s3.secret-access-key"], aws_session_token=config["s3.session-token"])
    bucket, key = uri.removeprefix("s3://").split("/", 1)
    return s3.get_object(Bucket=bucket, Key=key)["Body"].read()


def check_all_nodes(cluster, table, n_rows):
    snapshot = table.current_snapshot()
    manifests = snapshot.manifests(table.io)
    for uri in [snapshot.manifest_list, *(one.manifest_path for one in manifests), *data_files(table)]:
        assert len({read_at(node, table, uri) for node in cluster.nodes}) == 1, uri
    assert all(len(read_at(cluster.nodes[-1], table, one.manifest_path)) == one.manifest_length for one in manifests)
    assert len(table.scan().to_arrow()) == len(table.incremental_append_scan().to_arrow()) == n_rows


def load_at(node, reader):
    return Reader(node.endpoint, reader.share, reader.token, node.home).iceberg("i")


def test_four_nodes_share_the_copies(make_cluster):
    cluster = make_cluster(n_drives=1).start()
    owner = Owner(cluster.nodes[0], rows(0))
    reader = owner.share().recipient()
    for number, node in enumerate(cluster.nodes, 1):
        owner.iceberg().append(rows(number))
        check_all_nodes(cluster, load_at(node, reader), number + 1)
    stored = owner.store.s3().list_objects_v2(Bucket=owner.name)["Contents"]
    assert sum("/.lakeport-current/" in one["Key"] for one in stored) == 5

    # Both nodes get the list of one snapshot, but an erasure redacts its manifests in between.
    owner.iceberg().append(rows(5))
    owner.iceberg().overwrite(rows(6), overwrite_filter="id = 5")
    load_at(cluster.nodes[0], reader)
    owner.store.cli("table", "erase-deleted", f"{owner.path}/n/i", "--yes")
    check_all_nodes(cluster, load_at(cluster.nodes[1], reader), 6)


@needs_old
@pytest.mark.release_only("needs the last release; clients/sharing/formats/test_manifest_copies.py covers the copies themselves")
def test_copies_are_read_throughout_a_rolling_upgrade(make_cluster):
    cluster = make_cluster(n_drives=1)
    for node in cluster.nodes:
        node.binary = OLD
    first, *_, last = cluster.start().nodes
    owner = Owner(last, rows(0))
    reader = owner.share("--history", "off").recipient()
    loaded = [load_at(last, reader)]
    cluster.switch(first, BINARY)
    for number, node in enumerate([first, last], 1):
        owner.iceberg().append(rows(number))
        loaded.append(load_at(node, reader))
        check_all_nodes(cluster, loaded[-1], number + 1)
    for node in cluster.nodes[1:]:
        cluster.switch(node, BINARY)
    wait_for(lambda: "/.lakeport-generated/" in load_at(first, reader).current_snapshot().manifest_list, "the copies are shared")
    assert load_at(last, reader).current_snapshot().snapshot_id == loaded[-1].current_snapshot().snapshot_id
    for table, n_rows in zip([*loaded, load_at(last, reader)], [1, 2, 3, 3], strict=True):
        check_all_nodes(cluster, table, n_rows)
