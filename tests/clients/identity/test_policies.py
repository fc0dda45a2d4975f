"""Users with policies: what they allow works, and all else is 403, at the S3 door, in administration and for shares."""

import json
import time
import uuid

import pyarrow as pa
import pytest
from botocore.exceptions import ClientError
from deltalake import write_deltalake

from conftest import ENDPOINT, make_client


def allow(*actions, resource="*", **more):
    return {"Effect": "Allow", "Action": list(actions), "Resource": resource} | more


def deny(*actions, resource="*"):
    return {"Effect": "Deny", "Action": list(actions), "Resource": resource}


def status(call):
    """Status of an answer; a refusal has S3's code for it, where it has a body."""
    try:
        return call()["ResponseMetadata"]["HTTPStatusCode"]
    except ClientError as e:
        assert e.response["Error"]["Code"] in ("AccessDenied", "403"), e
        return e.response["ResponseMetadata"]["HTTPStatusCode"]


class User:
    """An S3 client, and an alias of the command line, with the credentials of one user."""

    def __init__(self, cli, name, secret):
        self.cli, self.name = cli, name
        self.s3 = make_client(secret["accessKey"], secret["secretKey"])
        # Proves the key: an alias is set only when the server knows who is asking.
        cli("alias", "set", name, ENDPOINT, secret["accessKey"], secret["secretKey"])

    def refused(self, *args):
        done = self.cli.run(*args, "--json")
        assert done.returncode == 4, (args, done.returncode, done.stdout, done.stderr)
        assert json.loads(done.stdout.splitlines()[-1])["error"]["code"] == "AccessDenied", args


@pytest.fixture
def make_user(cli, tmp_path):
    """Makes a user who may do what these statements say."""
    made = []

    def make(*statements):
        name = f"u{uuid.uuid4().hex[:12]}"
        document = tmp_path / f"{name}.json"
        document.write_text(json.dumps({"Version": "2012-10-17", "Statement": list(statements)}))
        cli("admin", "policy", "create", "it", name, str(document))
        made.append(name)
        cli("admin", "user", "create", "it", name, "--policy", name)
        return User(cli, name, cli.json("admin", "key", "create", "it", name)[0])

    yield make
    for name in made:
        cli.run("alias", "remove", name)
        cli.run("admin", "user", "delete", "it", name)
        cli.run("admin", "policy", "delete", "it", name)


@pytest.fixture
def team(make_user, bucket):
    """May work below `team/` of one bucket, but not below `team/secret/`."""
    below = f"arn:aws:s3:::{bucket}/team/"
    return make_user(
        allow("s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload", resource=f"{below}*"),
        allow("s3:ListBucket", resource=f"arn:aws:s3:::{bucket}", Condition={"StringLike": {"s3:prefix": "team/*"}}),
        deny("s3:*", resource=f"{below}secret/*"))


@pytest.mark.ci
def test_one_prefix_of_one_bucket(s3, bucket, team):
    for key in ("team/secret/x", "other/x"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"not for them")
    mine = team.s3
    mine.put_object(Bucket=bucket, Key="team/a", Body=b"mine")
    assert mine.get_object(Bucket=bucket, Key="team/a")["Body"].read() == b"mine"
    assert mine.head_object(Bucket=bucket, Key="team/a")["ContentLength"] == 4
    mine.copy_object(Bucket=bucket, Key="team/b", CopySource={"Bucket": bucket, "Key": "team/a"})
    upload = {"Bucket": bucket, "Key": "team/m", "UploadId": mine.create_multipart_upload(Bucket=bucket, Key="team/m")["UploadId"]}
    part = mine.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]
    mine.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part}]})
    mine.delete_object(Bucket=bucket, Key="team/b")
    listed = mine.list_objects_v2(Bucket=bucket, Prefix="team/", Delimiter="/")
    assert [o["Key"] for o in listed["Contents"]] == ["team/a", "team/m"]

    where, copy = {"Bucket": bucket}, {"Bucket": bucket, "Key": "team/c"}
    for what, call in {
        "reading beside": lambda: mine.get_object(**where, Key="other/x"),
        "reading what is denied": lambda: mine.get_object(**where, Key="team/secret/x"),
        "looking at what is denied": lambda: mine.head_object(**where, Key="team/secret/x"),
        "reading what isn't there": lambda: mine.get_object(**where, Key="other/absent"),
        "writing beside": lambda: mine.put_object(**where, Key="other/y", Body=b"x"),
        "writing what is denied": lambda: mine.put_object(**where, Key="team/secret/y", Body=b"x"),
        "an upload beside": lambda: mine.create_multipart_upload(**where, Key="other/m"),
        "deleting beside": lambda: mine.delete_object(**where, Key="other/x"),
        "copying from beside": lambda: mine.copy_object(**copy, CopySource={"Bucket": bucket, "Key": "other/x"}),
        "copying what is denied": lambda: mine.copy_object(**copy, CopySource={"Bucket": bucket, "Key": "team/secret/x"}),
        "listing all": lambda: mine.list_objects_v2(**where),
        "listing beside": lambda: mine.list_objects_v2(**where, Prefix="other/"),
        "listing versions": lambda: mine.list_object_versions(**where, Prefix="team/"),
        "listing buckets": lambda: mine.list_buckets(),
        "making a bucket": lambda: mine.create_bucket(Bucket=f"{bucket}-2"),
        "removing the bucket": lambda: mine.delete_bucket(**where),
        "versioning": lambda: mine.put_bucket_versioning(**where, VersioningConfiguration={"Status": "Enabled"}),
        "tags": lambda: mine.put_object_tagging(**where, Key="team/a", Tagging={"TagSet": []}),
        "a bucket policy": lambda: mine.put_bucket_policy(**where, Policy="{}"),
        "what nobody is offered": lambda: mine.delete_bucket_website(**where),
    }.items():
        assert status(call) == 403, what
    keys = [o["Key"] for o in s3.list_objects_v2(Bucket=bucket)["Contents"]]
    assert keys == ["other/x", "team/a", "team/m", "team/secret/x"]


@pytest.mark.ci
def test_deleting_many_asks_about_each_key(s3, bucket, make_user):
    """Who may delete need not be allowed to list, as with S3."""
    keys = ["other/x", "team/a", "team/b"]
    for key in keys:
        s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    cleaner = make_user(allow("s3:DeleteObject", resource=f"arn:aws:s3:::{bucket}/team/*"))
    answer = cleaner.s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key} for key in keys]})
    assert sorted(d["Key"] for d in answer["Deleted"]) == ["team/a", "team/b"]
    assert [(e["Key"], e["Code"]) for e in answer["Errors"]] == [("other/x", "AccessDenied")]
    assert [o["Key"] for o in s3.list_objects_v2(Bucket=bucket)["Contents"]] == ["other/x"]
    assert status(lambda: cleaner.s3.list_objects_v2(Bucket=bucket, Prefix="team/")) == 403


@pytest.mark.ci
def test_a_list_of_buckets_has_those_one_may_list(s3, bucket, make_user):
    s3.create_bucket(Bucket=f"{bucket}-2")
    try:
        user = make_user(allow("s3:ListAllMyBuckets"), allow("s3:ListBucket", resource=f"arn:aws:s3:::{bucket}"))
        assert [b["Name"] for b in user.s3.list_buckets()["Buckets"]] == [bucket]
    finally:
        s3.delete_bucket(Bucket=f"{bucket}-2")


def test_administration_is_closed_to_users(cli, team, tmp_path):
    """Also what concerns themselves: or they would give themselves more."""
    it, document = team.name, tmp_path / "all.json"
    document.write_text(json.dumps({"Version": "2012-10-17", "Statement": [allow("*")]}))
    for args in [
        ("info", it), ("user", "list", it), ("user", "create", it, f"{it}-2"), ("user", "get", it, it), ("user", "delete", it, it),
        ("key", "create", it, it), ("key", "delete", it, "minioadmin"), ("policy", "list", it),
        ("policy", "create", it, f"{it}-2", str(document)), ("policy", "delete", it, it), ("config", "list", it),
        ("config", "set", it, "delta_sharing.endpoint", "http://example.com"), ("heal", it), ("job", "list", it), ("drive", "list", it),
    ]:
        team.refused("admin", *args)
    assert cli.json("admin", "user", "get", "it", it)[0]["policies"] == [it]


def test_sharing_is_closed_to_users(cli, bucket, team, shared, storage_options):
    write_deltalake(f"s3://{bucket}/team/t", pa.table({"n": [1]}), storage_options=storage_options)
    table, it = f"t:delta:{bucket}:team/t", team.name
    profile = shared(table)
    for args in [
        ("list", it), ("create", f"{it}/mine", "s", table), ("info", f"{it}/{profile.share}"),
        ("update", f"{it}/{profile.share}", "--add", f"s:more:delta:{bucket}:team/t"), ("remove", f"{it}/{profile.share}"),
        ("token", "create", f"{it}/{profile.share}"), ("token", "list", f"{it}/{profile.share}"),
        ("token", "remove", it, profile.token_id),
    ]:
        team.refused("table", "share", *args)
    assert [t["tokenId"] for t in cli.json("table", "share", "token", "list", f"it/{profile.share}")] == [profile.token_id]


def test_who_manages_shares_shares_only_what_they_can_read(cli, bucket, make_user, storage_options):
    for path in ("team/t", "other/t"):
        write_deltalake(f"s3://{bucket}/{path}", pa.table({"n": [1]}), storage_options=storage_options)
    manager = make_user(
        allow("admin:DeltaSharing"), deny("admin:DeltaSharingDeleteShare"),
        allow("s3:GetObject", resource=f"arn:aws:s3:::{bucket}/team/*"), allow("s3:ListBucket", resource=f"arn:aws:s3:::{bucket}"))
    it, share = manager.name, f"{manager.name}/{manager.name}"
    cli("table", "share", "create", share, "s", f"t:delta:{bucket}:team/t")
    try:
        token = cli.json("table", "share", "token", "create", share)[0]["tokenId"]
        assert [t["tokenId"] for t in cli.json("table", "share", "token", "list", share)] == [token]
        cli("table", "share", "token", "remove", it, token)
        manager.refused("table", "share", "update", share, "--add", f"s:other:delta:{bucket}:other/t")
        manager.refused("table", "share", "create", f"{share}-2", "s", f"t:delta:{bucket}:other/t")
        manager.refused("table", "share", "remove", share)
        manager.refused("admin", "user", "list", it)
        assert "other" not in cli("table", "share", "info", share)
    finally:
        cli("table", "share", "remove", f"it/{it}")


def test_a_disabled_user_is_refused(cli, s3, bucket, make_user):
    reader = make_user(allow("s3:GetObject", resource=f"arn:aws:s3:::{bucket}/*"))
    s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    assert reader.s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"x"
    cli("admin", "user", "update", "it", reader.name, "--disable")
    disabled = time.monotonic()
    with pytest.raises(ClientError) as e:
        while reader.s3.get_object(Bucket=bucket, Key="k"):
            assert time.monotonic() - disabled < 1.0, "a key outlived its user by a second"
    assert e.value.response["Error"]["Code"] == "InvalidAccessKeyId"


@pytest.mark.ci
@pytest.mark.parametrize(("fields", "action"), [({"ID": "app"}, "s3:DeleteBucket"), ({}, "s3:ForceDeleteBucket")])
def test_a_policy_as_minio_exports_it_is_accepted(cli, tmp_path, fields, action):
    (tmp_path / "p.json").write_text(json.dumps(fields | {"Statement": [deny(action)]}))
    cli("admin", "policy", "create", "it", tmp_path.name, str(tmp_path / "p.json"))
    cli("admin", "policy", "delete", "it", tmp_path.name)


def test_listing_granted_only_on_the_objects_of_a_bucket_gets_a_warning(cli, bucket, make_user, tmp_path):
    user, arn = make_user(allow("s3:GetObject")), f"arn:aws:s3:::{bucket}"
    for resources, expected in ([f"{arn}/*"], (True, 403)), ([arn, f"{arn}/*"], (False, 200)):
        (tmp_path / "p.json").write_text(json.dumps({"Statement": allow("s3:ListBucket", resource=resources)}))
        done = cli.run("admin", "policy", "update", "it", user.name, str(tmp_path / "p.json"))
        assert ("warning" in done.stderr, status(lambda: user.s3.list_objects_v2(Bucket=bucket))) == expected


def test_readonly_reads_a_version_by_its_id_as_mc_cat_does(cli, s3, bucket, make_user):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    version = s3.put_object(Bucket=bucket, Key="a", Body=b"1")["VersionId"]
    user = make_user(allow("s3:GetBucketLocation"))
    cli("admin", "user", "update", "it", user.name, "--policy", "readonly")
    assert user.s3.get_object(Bucket=bucket, Key="a", VersionId=version)["Body"].read() == b"1"


def test_backdating_an_object_needs_an_admin_permission(s3, bucket, make_user):
    source = {"modified": "1000000000000", "version-id": str(uuid.uuid4()), "etag": "abc-2"}

    def add_source(request, **_):
        for name, value in source.items():
            request.headers[f"x-amz-lakeport-source-{name}"] = value

    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    user, importer = make_user(allow("s3:*")).s3, make_user(allow("s3:*", "admin:ImportObjects")).s3
    for client in user, importer:
        client.meta.events.register("before-sign.s3", add_source)
    for write in user.put_object, user.delete_object, user.create_multipart_upload:
        assert status(lambda write=write: write(Bucket=bucket, Key="k")) == 403
    for _ in range(2):
        importer.put_object(Bucket=bucket, Key="k", Body=b"1")
    [found] = s3.list_object_versions(Bucket=bucket)["Versions"]
    assert (found["VersionId"], found["ETag"], found["LastModified"].year) == (source["version-id"], '"abc-2"', 2001)
    with pytest.raises(ClientError, match="NotImplemented"):
        importer.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/k")
    for name, invalid in ("etag", "a b"), ("version-id", "1"), ("modified", "99999999999999"):
        source[name] = invalid
        with pytest.raises(ClientError, match=f"InvalidArgument.*{name}"):
            importer.put_object(Bucket=bucket, Key="k")
