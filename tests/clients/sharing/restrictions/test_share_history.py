"""What an owner withholds of a table's history is not reachable by any route."""

import json
from datetime import UTC, datetime

import delta_sharing
import pytest
import requests
from catalog.test_table_locations import vended
from deltalake import DeltaTable, write_deltalake
from harness import duck
from identity.test_policies import status
from pyiceberg.manifest import ManifestEntryStatus
from pyiceberg.types import StringType
from sharing_owner import named, namespace, share  # noqa: F401

LONG_AGO = "2000-01-01T00:00:00Z"


class Delta:
    def __init__(self, bucket, options):
        self.url, self.options, self.spec = f"s3://{bucket}/t", options, f"t:delta:{bucket}:t"
        write_deltalake(self.url, named("kept", "erased"), storage_options=options, configuration={"delta.enableChangeDataFeed": "true"})

    def append(self, *names):
        write_deltalake(self.url, named(*names), storage_options=self.options, mode="append")

    def delete(self, name):
        DeltaTable(self.url, storage_options=self.options).delete(f"name = '{name}'")


class Iceberg:
    def __init__(self, warehouse, catalog, name):
        self.table, self.spec = catalog.create_table(f"{name}.t", named().schema), f"t:iceberg:{warehouse}:{name}:t"
        self.append("kept", "erased")

    def append(self, *names):
        self.table.append(named(*names))

    def delete(self, name):
        self.table.delete(f"name = '{name}'")


@pytest.fixture(params=["delta", "iceberg"])
def table(request, bucket, storage_options, warehouse, namespace):  # noqa: F811
    """Has the rows `kept` and `erased`."""
    return Delta(bucket, storage_options) if request.param == "delta" else Iceberg(warehouse, *namespace)


def version(share):  # noqa: F811
    return int(share.ask("tables/t/version").headers["Delta-Table-Version"])


def routes_to(share, old):  # noqa: F811
    """The status of every Delta Sharing request for an old version, or for the table's beginning."""
    return [response.status_code for response in [
        share.ask("tables/t/query", {"version": old}),
        share.ask("tables/t/query", {"startingVersion": old}),
        share.ask("tables/t/metadata", version=old),
        share.ask("tables/t/version", startingTimestamp=LONG_AGO),
        share.ask("tables/t/changes", startingVersion=old),
        share.ask("tables/t/changes", startingTimestamp=LONG_AGO),
    ]]


def files_of(loaded):
    """Everything that an Iceberg client reads of a table: manifest list, manifests and data files."""
    snapshot = loaded.current_snapshot()
    manifests = [manifest.manifest_path for manifest in snapshot.manifests(loaded.io)]
    return {snapshot.manifest_list, *manifests, *(task.file.file_path for task in loaded.scan().plan_files())}


def fetch(loaded, urls):
    """The statuses that a table's credentials get for these files."""
    client = vended(loaded)
    places = [url.removeprefix("s3://").split("/", 1) for url in urls]
    return {status(lambda: client.get_object(Bucket=bucket, Key=key)) for bucket, key in places}  # noqa: B023


def scan(loaded, **options):
    return sorted(name for batch in loaded.scan(**options).to_arrow_batch_reader() for name in batch["name"].to_pylist())


@pytest.mark.ci
def test_turning_history_off_closes_every_route(table, share):  # noqa: F811
    assert "history is on" in share.create(table.spec, "--history", "on")
    table.append("second")
    old, loaded = version(share), share.iceberg()
    old_files, lines = files_of(loaded), share.query(includeRefreshToken=True)
    page = share.query(maxFiles=1)[-1]["endStreamAction"]["nextPageToken"]
    table.delete("erased")
    assert share.read(version=old) == ["erased", "kept", "second"]
    assert routes_to(share, old) == [200] * 6
    written_at = share.query(version=old)[2]["file"]["timestamp"]

    share.update("--history", "off")
    assert share.options() == {"t": {"history": False}}
    assert share.read() == ["kept", "second"]
    assert routes_to(share, old) == [400] * 6
    for body in [
        {"timestamp": iso(written_at)},
        {"refreshToken": lines[-1]["endStreamAction"]["refreshToken"], "includeRefreshToken": True},
        {"pageToken": page, "maxFiles": 1},
    ]:
        assert share.ask("tables/t/query", body).status_code == 400, body
    assert requests.get(lines[2]["file"]["url"], timeout=60).status_code == 403

    current = share.iceberg()
    assert scan(current) == ["kept", "second"]
    assert (len(current.snapshots()), len(current.history()), current.metadata.metadata_log) == (1, 1, [])
    for manifest in current.current_snapshot().manifests(current.io):
        for entry in manifest.fetch_manifest_entry(current.io, discard_deleted=False):
            assert entry.status != ManifestEntryStatus.DELETED and b"erased" not in (entry.data_file.lower_bounds or {}).values()
    gone = old_files - files_of(current)
    assert any(url.endswith(".parquet") for url in gone) and fetch(current, gone) == {403}
    assert fetch(current, files_of(current)) == {200}
    with duck.connect() as db:
        db.execute(f"""ATTACH '{share.name}' AS shared
                       (TYPE iceberg, ENDPOINT '{share.profile["icebergEndpoint"]}', TOKEN '{share.profile["bearerToken"]}')""")
        assert db.execute("SELECT name FROM shared.s.t ORDER BY name").fetchall() == [("kept",), ("second",)]

    share.update("--history", "on")
    assert share.read(version=old) == ["erased", "kept", "second"]


def iso(ms):
    return f"{datetime.fromtimestamp(ms / 1000, UTC):%Y-%m-%dT%H:%M:%S.%f}Z"


def test_history_begins_at_the_start_version(table, share):  # noqa: F811
    table.delete("erased")
    share.create(table.spec, "--start-version", "current")
    start = version(share)
    assert share.options() == {"t": {"history": True, "startVersion": start}}
    table.append("later")
    assert (share.read(version=start), share.read()) == (["kept"], ["kept", "later"])
    assert routes_to(share, start - 1) == [400] * 6
    started_at = share.query(version=start)[2]["file"]["timestamp"]
    assert share.ask("tables/t/query", {"timestamp": iso(started_at - 1)}).status_code == 400
    # The commit of the start version deleted the row, so its changes would show it.
    assert share.ask("tables/t/changes", startingVersion=start).status_code == 400
    assert share.ask("tables/t/query", {"startingVersion": start}).status_code == 400
    changes = delta_sharing.load_table_changes_as_pandas(share.url(), starting_version=start + 1, ending_version=start + 1)
    assert list(changes["name"]) == ["later"]
    loaded = share.iceberg()
    for snapshot in loaded.snapshots():
        assert scan(loaded, snapshot_id=snapshot.snapshot_id) == ["kept", "later"]

    assert "latest version" in share.refusal("--start-version", "99")
    share.update("--start-version", "0")
    assert share.read(version=start - 1) == ["erased", "kept"]


def test_an_iceberg_read_survives_commits_without_history(table, share):  # noqa: F811
    share.create(table.spec, "--history", "off")
    begun = share.iceberg()
    table.delete("erased")
    current = share.iceberg()
    assert (scan(begun), scan(current)) == (["erased", "kept"], ["kept"])
    assert fetch(begun, files_of(current)) == {200}
    assert fetch(current, files_of(begun) - files_of(current)) == {403}


@pytest.mark.parametrize("format_version", ["1", "2"])
def test_copied_manifests_keep_the_live_files(share, warehouse, namespace, format_version):  # noqa: F811
    catalog, ns = namespace
    own = catalog.create_table(f"{ns}.t", named().schema, properties={"format-version": format_version})
    with own.update_spec() as spec:
        spec.add_identity("name")
    own.append(named("a", "erased", "b"))
    own.delete("name = 'erased'")
    own.append(named("c"))
    share.create(f"t:iceberg:{warehouse}:{ns}:t", "--history", "off")
    shared = share.iceberg()
    assert scan(shared) == scan(own) == ["a", "b", "c"]
    assert shared.scan(row_filter="name = 'b'").to_arrow()["name"].to_pylist() == ["b"]
    manifests = shared.current_snapshot().manifests(shared.io)
    entries = [entry for manifest in manifests for entry in manifest.fetch_manifest_entry(shared.io, discard_deleted=False)]
    assert sorted(entry.data_file.partition[0] for entry in entries) == ["a", "b", "c"]


def test_options_change_one_at_a_time(cli, share, bucket, storage_options):  # noqa: F811
    share.create(Delta(bucket, storage_options).spec, "--history", "off")
    share.update("--add", f"s:u:delta:{bucket}:t", "--columns", "name", "--row-filter", "name = 'kept'", "--history", "on")
    url = share.query()[2]["file"]["url"]
    share.update("--table", "s/t", "--delete-protection", "on", "--maintenance", "360m")
    assert requests.get(url, timeout=60).status_code == 200, "these options don't concern recipients"
    assert share.options() == {
        "t": {"history": False, "deleteProtection": True, "maintenance": "6h"},
        "u": {"history": True, "columns": ["name"], "rowFilter": "name = 'kept'"},
    }
    text = cli("table", "share", "info", share.path)
    assert all(line in text for line in ["History: off", "Maintenance: every 6h", "Row filter: name = 'kept'"]), text
    assert share.read("u") == ["kept"]
    for options, cause in [
        (["--table", "s/nothing", "--history", "off"], "no table 's.nothing'"),
        (["--table", "s/t", "--start-version", "current"], "--history on"),
        (["--table", "s/t", "--directory-access", "on"], "needs history on"),
        (["--table", "s/u", "--row-filter", "missing = 1"], "missing"),
        (["--maintenance", "often"], "not a duration"),
    ]:
        assert cause in share.refusal(*options), options
    share.update("--all-columns", "--row-filter", "", "--delete-protection", "off", "--maintenance", "off")
    assert share.options() == {"t": {"history": False}, "u": {"history": True}}
    assert share.read("u") == ["erased", "kept"]


def test_the_default_is_a_setting(own_store):
    store = own_store()
    store.s3().create_bucket(Bucket="lake")
    spec = Delta("lake", store.storage_options()).spec
    store.cli("admin", "config", "set", "it", "delta_sharing.default_history", "on")
    for name, options, history in [("a", [], True), ("b", ["--history", "off"], False)]:
        created = json.loads(store.cli("table", "share", "create", f"it/{name}", "s", spec, *options, "--json").stdout)
        assert created["schemas"][0]["tables"][0]["options"] == {"history": history}


def test_a_closed_table_stays_closed_through_other_changes(cli, share, warehouse, namespace):  # noqa: F811
    table = Iceberg(warehouse, *namespace)
    share.create(table.spec, "--row-filter", "name = 'kept'")
    with table.table.update_schema() as schema:
        schema.rename_column("name", "former")
    with table.table.update_schema() as schema:
        schema.add_column("name", StringType())
    share.update("--history", "off")
    assert "Closed: " in cli("table", "share", "info", share.path) and not share.ask("tables/t/query", {}).ok
    share.update("--row-filter", "former = 'kept'")
    assert list(delta_sharing.load_as_pandas(share.url())["former"]) == ["kept"]
