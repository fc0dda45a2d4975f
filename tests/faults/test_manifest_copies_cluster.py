"""Every node serves the manifest copies that another one has named, also during and after a rolling upgrade."""

import boto3
import pyarrow as pa
import pytest
from botocore.exceptions import ClientError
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


def test_no_node_serves_what_another_has_overwritten_or_erased(make_cluster):
    def is_refused(node, uri):
        try:
            read_at(node, table, uri)
        except ClientError as error:
            return error.response["ResponseMetadata"]["HTTPStatusCode"] == 403
        return False

    cluster = make_cluster(n_drives=1).start()
    first, *_, last = cluster.nodes
    owner = Owner(first, rows(0))
    reader, own = owner.share().recipient(), owner.iceberg()
    own.manage_snapshots().create_branch(own.current_snapshot().snapshot_id, "other").commit()
    own.append(rows(1, 2), branch="other")
    table = load_at(last, reader)
    check_all_nodes(cluster, table, 1)
    other = own.snapshot_by_name("other")
    new, old = (one.manifest_path for one in other.manifests(own.io))
    with own.io.new_input(new).open() as source, own.io.new_output(old).create(overwrite=True) as target:
        target.write(source.read())
    copy = table.current_snapshot().manifests(table.io)[0].manifest_path
    assert len({read_at(node, table, copy) for node in cluster.nodes}) == 1
    assert sorted(table.scan().to_arrow()["id"].to_pylist()) == [1, 2]

    own.manage_snapshots().remove_branch("other").commit()
    own.maintenance.expire_snapshots().by_id(other.snapshot_id).commit()
    own.delete("id >= 0")
    own.append(rows(3))
    uris = [copy, table.current_snapshot().manifest_list, *data_files(table)]
    assert not any(is_refused(node, uri) for node in cluster.nodes for uri in uris)
    first.cli("table", "erase-deleted", f"{owner.path}/n/i", "--yes", "--uncommitted")
    wait_for(lambda: all(is_refused(node, uri) for node in cluster.nodes for uri in uris), "the snapshot is closed", 5)
    check_all_nodes(cluster, load_at(last, reader), 1)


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
