"""Sharing is no way around a policy: whoever adds a table or issues a token must be allowed to read all of it."""

import json
import uuid

import boto3
import delta_sharing
import pytest
import requests
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from catalog.test_table_locations import Table, ids, keys_of, open_catalog, rows, shared_ids, vended
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY
from deltalake import write_deltalake
from identity.test_policies import allow, deny, make_user  # noqa: F401

MANAGER = allow("admin:DeltaSharing*")
READER = allow("s3:GetObject", "s3:ListBucket")


def outcomes(cli, user, profile, spec):
    """The exit codes of sharing a table, and of issuing a token for somebody else's share of it."""
    name = f"own-{uuid.uuid4().hex[:8]}"
    created = cli.run("table", "share", "create", f"{user.name}/{name}", "s", spec)
    if created.returncode == 0:
        cli("table", "share", "remove", f"it/{name}")
    return created.returncode, cli.run("table", "share", "token", "create", f"{user.name}/{profile.share}").returncode


def test_delta_tables(cli, shared, bucket, storage_options, make_user):  # noqa: F811
    for name in ("open", "t"):
        write_deltalake(f"s3://{bucket}/{name}", rows(1), storage_options=storage_options)
    spec, arn = f"t:delta:{bucket}:t/", f"arn:aws:s3:::{bucket}"
    profile = shared(f"open:delta:{bucket}:open", spec)
    for statements, code in [
        ([READER], 0),
        ([READER, deny("s3:*", resource=f"{arn}/t2/*")], 0),
        ([READER, deny("s3:*") | {"Condition": {"StringEquals": {"aws:username": "somebody-else"}}}], 0),
        ([], 4),
        ([allow("s3:ListBucket"), allow("s3:GetObject", resource=[f"{arn}/open/*", f"{arn}/t/?"])], 4),
        ([READER, deny("s3:*", resource=[arn, f"{arn}/*"])], 4),
        ([READER, deny("s3:GetObject", resource=f"{arn}/t/part-*")], 4),
        ([READER, deny("s3:GetObject", resource=f"{arn}/*/_delta_log/*.json")], 4),
        ([READER, {"Effect": "Deny", "NotAction": "s3:Put*", "Resource": f"{arn}/t/part-*"}], 4),
        ([READER, {"Effect": "Deny", "Action": "s3:GetObject", "NotResource": [f"{arn}/open/*", f"{arn}/t/?"]}], 4),
    ]:
        assert outcomes(cli, make_user(MANAGER, *statements), profile, spec) == (code, code), statements


def test_iceberg_tables_with_all_their_locations(cli, s3, shared, warehouse, make_user):  # noqa: F811
    table = Table(s3, warehouse)
    cli("table", "location", "add", table.path, table.url("in"))
    profile, by_table = shared(table.spec), [allow("s3tables:GetTableData"), allow("s3:ListBucket")]
    by_name = {"Condition": {"StringEquals": {"s3tables:tableName": table.name}}}
    own_folder = table.load().location().replace("s3://", "arn:aws:s3:::")
    for statements, code in [
        ([READER], 0),
        (by_table, 0),
        ([allow("s3:ListBucket"), allow("s3:GetObject", resource=f"{own_folder}/*")], 4),
        ([*by_table, deny("s3:GetObject", resource=f"arn:aws:s3:::{warehouse}/in/x*")], 4),
        ([READER, deny("s3tables:GetTableData") | by_name], 4),
        ([READER, deny("s3tables:GetTable") | by_name], 4),
    ]:
        assert outcomes(cli, make_user(MANAGER, *statements), profile, table.spec) == (code, code), statements


@pytest.mark.ci
def test_a_deny_on_part_of_a_table_holds_for_vended_credentials_and_register(cli, s3, warehouse, make_user):  # noqa: F811
    table = Table(s3, warehouse)
    loaded = table.load()
    data = next(iter(loaded.scan().plan_files())).file.file_path.removeprefix(table.url(""))
    user = make_user(allow("s3tables:*", "s3:*"), deny("s3:GetObject", resource=f"arn:aws:s3:::{warehouse}/*/data/0*"))
    client = vended(table.load(*keys_of(user)))
    assert (table.get(client, loaded.metadata_location.removeprefix(table.url(""))), table.get(client, data)) == (200, 403)
    cli("table", "remove", table.path)
    done = cli.run("table", "register", f"{user.name}/{warehouse}/n/taken", "--metadata-location", loaded.metadata_location)
    assert done.returncode == 4, done.stderr


@pytest.mark.ci
def test_a_session_policy_limits_the_locations_that_are_added(s3, warehouse):
    table = Table(s3, warehouse)
    root = boto3.Session(ACCESS_KEY, SECRET_KEY, region_name="us-east-1")
    sts = root.client("sts", endpoint_url=ENDPOINT)
    statements = [allow("s3:*", "s3tables:*"), deny("s3:GetObject", resource=f"arn:aws:s3:::{warehouse}/closed/*.csv")]
    policy = json.dumps({"Version": "2012-10-17", "Statement": statements})
    given = sts.assume_role(RoleArn="arn:aws:iam::000000000000:role/any", RoleSessionName="test", Policy=policy)["Credentials"]
    signer = SigV4Auth(Credentials(given["AccessKeyId"], given["SecretAccessKey"], given["SessionToken"]), "s3tables", "us-east-1")
    url = f"{ENDPOINT}/_iceberg/v1/{warehouse}/namespaces/n/tables/{table.name}/locations"
    for folder, expected in [("closed", 403), ("open", 200)]:
        request = AWSRequest("POST", url, data=json.dumps({"location": table.url(folder)}))
        signer.add_auth(request)
        assert requests.post(url, data=request.body, headers=dict(request.headers), timeout=30).status_code == expected


def test_a_table_under_the_uuid_of_a_dropped_one_is_not_shared(cli, s3, shared, warehouse, make_user):  # noqa: F811
    table, other = Table(s3, warehouse), Table(s3, warehouse)
    profile, dropped = shared(table.spec), table.load()
    other.load().append(rows(666))
    metadata = json.loads(other.load().metadata.model_dump_json()) | {"table-uuid": str(dropped.metadata.table_uuid)}
    forged = f"{other.load().location()}/metadata/forged.metadata.json"
    s3.put_object(Bucket=warehouse, Key=forged.removeprefix(table.url("")), Body=json.dumps(metadata))
    cli("table", "remove", table.path)
    cli("table", "remove", other.path)

    registrar = open_catalog(warehouse, *keys_of(make_user(allow("s3tables:*", "s3:*"))))
    assert ids(registrar.register_table(f"n.{table.name}", forged)) == [1, 666]
    with pytest.raises(requests.HTTPError, match="was removed"):
        delta_sharing.load_as_pandas(profile.table("t"))
    assert "Removed: " in cli("table", "share", "info", f"it/{profile.share}")

    # Whoever may change shares brings the real one back.
    cli("table", "remove", table.path)
    cli("table", "register", table.path, "--metadata-location", dropped.metadata_location)
    assert shared_ids(profile) == [1]
