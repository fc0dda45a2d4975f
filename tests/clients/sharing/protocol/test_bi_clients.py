"""Power BI and Tableau, by their models, get the right rows. With `--rewrite never` they may be refused, and the owner is told."""

import io
import json
import uuid

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from harness import delta_fixture, duck
from harness.bi_clients import PowerBi, RefusedError, Tableau
from harness.recipient_tools import bearer, federated, oidc_provider
from sharing_owner import namespace, share  # noqa: F401

MODELS = {"Power BI": PowerBi, "Tableau": Tableau}
VECTORS = {"minReaderVersion": 3, "minWriterVersion": 7, "readerFeatures": ["deletionVectors"], "writerFeatures": ["deletionVectors"]}


def put_parquet(s3, bucket, key, rows):
    data = io.BytesIO()
    pq.write_table(rows, data)
    s3.put_object(Bucket=bucket, Key=key, Body=data.getvalue())
    return data.tell()


def put_table(s3, bucket, paths=("a", "b"), vectors=(), mapping=None, partitioned=False, added=False, prefix="t"):
    """A Delta table that allows vectors, with the ids 0, 1 in its first file and 2, 3 in its second."""
    names = ["id", "more"] if partitioned or added else ["id"]
    fields = [{"name": name, "type": "long", "nullable": True, "metadata": {}} for name in names]
    protocol, configuration = VECTORS, {}
    if mapping:
        fields[0]["metadata"] = {"delta.columnMapping.id": 1, "delta.columnMapping.physicalName": "col-1"}
        protocol = VECTORS | dict.fromkeys(("readerFeatures", "writerFeatures"), ["deletionVectors", "columnMapping"])
        configuration = {"delta.columnMapping.mode": mapping, "delta.columnMapping.maxColumnId": "1"}
    actions = [{"protocol": protocol}, {"metaData": {
        "id": str(uuid.uuid4()), "format": {"provider": "parquet", "options": {}}, "configuration": configuration,
        "schemaString": json.dumps({"type": "struct", "fields": fields}), "partitionColumns": ["more"] if partitioned else []}}]
    stored = pa.schema([pa.field("col-1", pa.int64(), metadata={"PARQUET:field_id": "1"}) if mapping else ("id", pa.int64())])
    for n, path in enumerate(paths):
        size = put_parquet(s3, bucket, f"{prefix}/{path}.parquet", pa.table([[2 * n, 2 * n + 1]], schema=stored))
        add = {"path": f"{path}.parquet", "size": size, "modificationTime": 1, "dataChange": True, "stats": '{"numRecords":2}',
               "partitionValues": {"more": "7"} if partitioned else {}}
        actions.append({"add": add | ({"deletionVector": vectors[n]} if n < len(vectors) else {})})
    delta_fixture.put_commit(s3, bucket, prefix, 0, actions)
    return f"t:delta:{bucket}:{prefix}"


def check(share, spec, rows, readers, *options):  # noqa: F811
    """Both get the rows, and the report and the doctor say so. `readers` need no copy if all history is shared.

    Returns Power BI's format for the stored files.
    """
    assert "readable by all" in share.create(spec, *options)
    findings = [json.loads(line) for line in share.cli.run("share", "doctor", share.path, "--json").stdout.splitlines()]
    (doctor,) = [finding["message"] for finding in findings if finding["message"].startswith("readable by")]
    assert all(name in doctor for name in MODELS) and "--rewrite" not in json.dumps(findings), findings
    clients = {name: model(share.profile) for name, model in MODELS.items()}

    def read(client):
        return sorted(client.read(share.name, "s", "t"), key=lambda row: row["id"])

    assert [read(client) for client in clients.values()] == [rows, rows]
    for rewrite in "on", "auto":
        share.update("--history", "on", "--rewrite", rewrite)
        assert [read(client) for client in clients.values()] == [rows, rows]
    report = share.cli.run("share", "update", share.path, "--rewrite", "never").stderr
    doubted = " ".join(line.split(":")[0] for line in report.splitlines() if line.startswith("  "))
    for name, client in clients.items():
        try:
            assert read(client) == rows
        except RefusedError as refusal:
            assert name not in readers and name in doubted and "--rewrite auto" in str(refusal), report
    return clients["Power BI"].format


def ids(*numbers, **more):
    return [{"id": n} | more for n in numbers]


@pytest.mark.parametrize(("shape", "rows", "readers", "response_format"), [
    ({"paths": ["x/same", "y/same"]}, ids(0, 1, 2, 3), ["Power BI", "Tableau"], "parquet"),
    ({"partitioned": True}, ids(0, 1, 2, 3, more=7), ["Power BI"], "parquet"),
    ({"added": True}, ids(0, 1, 2, 3, more=None), ["Power BI"], "parquet"),
    ({"mapping": "name"}, ids(0, 1, 2, 3), ["Power BI"], "delta"),
    ({"mapping": "name", "paths": ["x/same", "y/same"]}, ids(0, 1, 2, 3), [], "parquet"),
    ({"mapping": "id"}, ids(0, 1, 2, 3), [], "parquet"),
])
def test_delta_layouts(s3, bucket, share, shape, rows, readers, response_format):  # noqa: F811
    assert check(share, put_table(s3, bucket, **shape), rows, readers) == response_format


@pytest.mark.ci
@pytest.mark.parametrize("storage", ["own file", "shared file", "inline", "filtered"])
def test_delta_deletion_vectors(s3, bucket, share, storage):  # noqa: F811
    vector = delta_fixture.put_vector(s3, bucket, "t", [0])
    if storage == "inline":
        bitmap = delta_fixture.roaring([0])
        text = delta_fixture.z85(bitmap + bytes(-len(bitmap) % 4))
        vector = {"storageType": "i", "pathOrInlineDv": text, "sizeInBytes": len(bitmap), "cardinality": 1}
    spec = put_table(s3, bucket, vectors=[vector] * (2 if storage == "shared file" else 1), partitioned=True)
    rows = ids(1, 3, more=7) if storage == "shared file" else ids(1, 2, 3, more=7)
    options = ["--partition-filter", "more = 7"] if storage == "filtered" else []
    check(share, spec, rows, ["Power BI"] if storage == "own file" else [], *options)


@pytest.mark.parametrize("change", ["added files", "delete", "rename"])
def test_iceberg_tables(s3, warehouse, namespace, share, change):  # noqa: F811
    catalog, name = namespace
    first = pa.table({"old" if change == "rename" else "id": [1, 2]})
    table = catalog.create_table(f"{name}.t", first.schema)
    if change == "added files":
        bucket, _, folder = table.location().removeprefix("s3://").partition("/")
        for n in 1, 2:
            put_parquet(s3, bucket, f"{folder}/data/load={n}/part-0.parquet", pa.table({"id": [n]}))
        table.add_files([f"{table.location()}/data/load={n}/part-0.parquet" for n in (1, 2)])
    else:
        table.append(first)
    if change == "rename":
        table.update_schema().rename_column("old", "id").commit()
    if change == "delete":
        with duck.open_lake(ENDPOINT, warehouse, ACCESS_KEY, SECRET_KEY) as db:
            db.execute(f"DELETE FROM lake.{name}.t WHERE id = 2")
    check(share, f"t:iceberg:{warehouse}:{name}:t", ids(1) if change == "delete" else ids(1, 2), MODELS if change == "added files" else [])


def test_both_see_every_table(s3, bucket, share):  # noqa: F811
    share.create(put_table(s3, bucket, paths=[]))
    names = [f"a{n:03}" for n in range(510)]
    share.update(*(f"--add=s:{name}:delta:{bucket}:t" for name in names))
    expected = [(share.name, "s", name) for name in [*names, "t"]]
    assert PowerBi(share.profile).tables() == Tableau(share.profile).tables() == expected
    assert PowerBi(share.profile).names(f"shares/{share.name}/all-tables") == [*names, "t"]


@pytest.mark.parametrize("name", ["orders#2026", "a?b", "a%41"])
def test_names_that_they_cannot_send_are_warned_of(s3, bucket, share, name):  # noqa: F811
    report = share.create(name + put_table(s3, bucket).removeprefix("t"))
    assert "readable by all" not in report and f"Power BI, Tableau the name '{name}' can't be sent" in report
    assert "can't be sent" in share.cli.run("share", "doctor", share.path).stdout
    with pytest.raises(RefusedError):
        Tableau(share.profile).read(share.name, "s", name)


def test_power_bi_finds_its_recipients_provider_without_a_token(own_store):
    store = own_store()

    def recipient(name, issuer):
        store.cli("recipient", "create", f"it/{name}")
        policy = ["--issuer", issuer, "--audience", "lakeport", "--subject", "etl"]
        return store.cli_json("recipient", "token", "create", f"it/{name}", *policy)[0]["profile"]

    common = PowerBi({"endpoint": f"{store.endpoint}/_delta-sharing/v1"})
    with pytest.raises(RefusedError, match=r"^404"):
        common.sign_in_endpoints()
    with oidc_provider("etl") as first, oidc_provider("etl") as second:
        profiles = {first: recipient("first", first)}
        assert common.sign_in_endpoints() == (f"{first}/auth", f"{first}/token")
        profiles[second] = recipient("second", second)
        with pytest.raises(RefusedError, match="no single identity provider"):
            common.sign_in_endpoints()
        for issuer, profile in profiles.items():
            assert PowerBi(profile).sign_in_endpoints() == (f"{issuer}/auth", f"{issuer}/token")
            with pytest.raises(RefusedError, match=r"^401"):
                PowerBi(profile).tables()
            assert PowerBi(profile | {"bearerToken": bearer(federated(profile, issuer, "etl"))}).tables() == []
    store.cli("recipient", "remove", "it/first")
    with pytest.raises(RefusedError, match=r"^404"):
        PowerBi(profiles[first]).sign_in_endpoints()
