"""Settings of buckets and objects read back as written, and do what they say. Infrastructure tools depend on both."""

import datetime
import json

import pytest
import requests
from governance import keys, refusal
from identity import test_policies

make_user = test_policies.make_user
NO_ACLS = (400, "AccessControlListNotSupported")
NOT_IMPLEMENTED = (501, "NotImplemented")
SIZE = "TransitionDefaultMinimumObjectSize"
TAGS = [{"Key": "z", "Value": ""}, {"Key": "a", "Value": "1 & 2"}]


def content(response):
    return {name: value for name, value in response.items() if name != "ResponseMetadata"}


def ownership(value):
    return {"Rules": [{"ObjectOwnership": value}]}


@pytest.mark.ci
def test_lifecycle_rules(s3, bucket):
    sizes = {"ObjectSizeGreaterThan": 0, "ObjectSizeLessThan": 20}
    filters = [{}, {"Prefix": ""}, {"Prefix": " a/"}, {"Tag": TAGS[0]}, {"ObjectSizeGreaterThan": 5}, {"ObjectSizeLessThan": 5},
               {"And": {"Tags": TAGS}}, {"And": {"Prefix": "", "Tags": TAGS} | sizes}]
    rules = [{"Filter": shape, "Expiration": {"Days": 30}} for shape in filters] + [
        {"Prefix": "", "Expiration": {"Date": datetime.datetime(2099, 1, 1, tzinfo=datetime.UTC)}},
        {"Filter": {}, "Expiration": {"ExpiredObjectDeleteMarker": False}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 7}},
        {"Filter": {}, "NoncurrentVersionExpiration": {"NoncurrentDays": 3, "NewerNoncurrentVersions": 2}},
    ]
    rules = [rule | {"ID": f"{99 - n}", "Status": "Enabled"} for n, rule in enumerate(rules)]
    arguments = {"Bucket": bucket, "LifecycleConfiguration": {"Rules": rules}}
    for written in {SIZE: "all_storage_classes_128K"}, {SIZE: "varies_by_storage_class"}, {}:
        size = {SIZE: "all_storage_classes_128K"} | written
        assert content(s3.put_bucket_lifecycle_configuration(**arguments, **written)) == size
        assert content(s3.get_bucket_lifecycle_configuration(Bucket=bucket)) == {"Rules": rules} | size
        assert "Expiration" in s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    assert refusal(s3.put_bucket_lifecycle_configuration, **arguments, **{SIZE: "1K"}) == (400, "InvalidArgument")


@pytest.mark.ci
def test_encryption_rules(s3, bucket):
    def put(rule):
        s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})

    aes, kms = ({"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": name}} for name in ("AES256", "aws:kms"))
    blocked, allowed = ({"BlockedEncryptionTypes": {"EncryptionType": [name]}} for name in ("SSE-C", "NONE"))
    customer = {"Bucket": bucket, "Key": "c", "SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
    s3.put_object(**customer, Body=b"before")
    for rule in aes, kms | {"BucketKeyEnabled": True}, aes | {"BucketKeyEnabled": False} | allowed, kms | blocked, blocked:
        put(rule)
        assert s3.get_bucket_encryption(Bucket=bucket)["ServerSideEncryptionConfiguration"] == {"Rules": [rule]}
    assert refusal(put, rule={"BucketKeyEnabled": True}) == (400, "MalformedXML")
    assert refusal(put, rule={"BlockedEncryptionTypes": {"EncryptionType": ["SSE-S3"]}}) == (400, "InvalidArgument")

    assert "ServerSideEncryption" not in s3.put_object(Bucket=bucket, Key="plain", Body=b"x")
    for write, more in (s3.put_object, {}), (s3.create_multipart_upload, {}), (s3.copy_object, {"CopySource": f"{bucket}/plain"}):
        assert refusal(write, **customer, **more) == (403, "AccessDenied")
    assert s3.get_object(**customer)["Body"].read() == b"before"
    put(allowed)
    s3.put_object(**customer, Body=b"after")


@pytest.mark.ci
def test_object_settings(s3, bucket):
    kms = {"ServerSideEncryption": "aws:kms", "BucketKeyEnabled": True}
    headers = {"ContentEncoding": "identity,br", "CacheControl": "no-cache,  max-age=1", "Metadata": {"a": "1"}}
    assert s3.put_object(Bucket=bucket, Key="put", Body=b"x", **kms, **headers)["BucketKeyEnabled"]
    s3.put_object(Bucket=bucket, Key="source", Body=b"x", ServerSideEncryption="aws:kms", **headers)
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/source", **kms)
    upload = {"Bucket": bucket, "Key": "parts"}
    upload["UploadId"] = s3.create_multipart_upload(**upload, **kms, **headers)["UploadId"]
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    for key in "put", "copy", "parts":
        head = s3.head_object(Bucket=bucket, Key=key, ExpectedBucketOwner="000000000000")
        assert {name: head.get(name) for name in kms | headers} == kms | headers, key
    assert "BucketKeyEnabled" not in s3.head_object(Bucket=bucket, Key="source")


@pytest.mark.ci
def test_ownership_controls(s3, bucket, make_user):
    user = make_user({"Effect": "Allow", "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{bucket}/*"})

    def owners():
        listed = [item["Owner"]["ID"] for item in s3.list_objects(Bucket=bucket)["Contents"]]
        assert listed == [item["Owner"]["ID"] for item in s3.list_object_versions(Bucket=bucket)["Versions"]]
        assert listed == [s3.get_object_acl(Bucket=bucket, Key=key)["Owner"]["ID"] for key in keys(s3, bucket)]
        return listed

    for value, expected in (
        ("ObjectWriter", [user.name, user.name]), ("BucketOwnerPreferred", ["root", user.name]), ("BucketOwnerEnforced", ["root", "root"]),
    ):
        s3.put_bucket_ownership_controls(Bucket=bucket, OwnershipControls=ownership(value))
        assert s3.get_bucket_ownership_controls(Bucket=bucket)["OwnershipControls"] == ownership(value)
        for acl in "bucket-owner-full-control", "private":
            user.s3.put_object(Bucket=bucket, Key=acl, ACL=acl)
        assert owners() == expected
    upload = user.s3.create_multipart_upload(Bucket=bucket, Key="parts")["UploadId"]
    for one in s3.list_parts(Bucket=bucket, Key="parts", UploadId=upload), *s3.list_multipart_uploads(Bucket=bucket)["Uploads"]:
        assert (one["Owner"]["ID"], one["Initiator"]["ID"]) == ("root", user.name)
    assert refusal(s3.put_bucket_acl, Bucket=bucket, ACL="private") == NO_ACLS
    assert refusal(s3.put_object_acl, Bucket=bucket, Key="private", ACL="private") == NO_ACLS
    assert refusal(s3.put_object, Bucket=bucket, Key="k", ACL="public-read") == NO_ACLS
    assert refusal(s3.put_bucket_ownership_controls, Bucket=bucket, OwnershipControls=ownership("Nobody")) == (400, "InvalidArgument")
    s3.delete_bucket_ownership_controls(Bucket=bucket)
    assert refusal(s3.get_bucket_ownership_controls, Bucket=bucket) == (404, "OwnershipControlsNotFoundError")
    s3.put_bucket_acl(Bucket=bucket, ACL="private")


@pytest.mark.ci
def test_ownership_of_a_new_bucket(s3, bucket, make_user):
    new = {"Bucket": f"{bucket}-2", "ObjectOwnership": "BucketOwnerEnforced"}
    denied = make_user({"Effect": "Allow", "Action": "s3:CreateBucket", "Resource": "*"},
                       {"Effect": "Deny", "Action": "s3:PutBucketOwnershipControls", "Resource": "*"})
    assert refusal(denied.s3.create_bucket, **new) == (403, "AccessDenied")
    s3.create_bucket(**new)
    s3.create_bucket(**new)
    assert refusal(s3.create_bucket, **new | {"ObjectOwnership": "ObjectWriter"}) == (409, "BucketAlreadyOwnedByYou")
    assert s3.get_bucket_ownership_controls(Bucket=new["Bucket"])["OwnershipControls"] == ownership("BucketOwnerEnforced")
    s3.delete_bucket(Bucket=new["Bucket"])


def test_missing_features_read_as_off(s3, bucket, make_user):
    actions = ["BucketWebsite", "BucketLogging", "BucketRequestPayment", "AccelerateConfiguration", "ReplicationConfiguration"]
    reader = make_user({"Effect": "Allow", "Action": [f"s3:Get{name}" for name in actions], "Resource": f"arn:aws:s3:::{bucket}"}).s3
    at = {"Bucket": bucket}
    assert refusal(reader.get_bucket_website, **at) == (404, "NoSuchWebsiteConfiguration")
    assert refusal(reader.get_bucket_replication, **at) == (404, "ReplicationConfigurationNotFoundError")
    assert content(reader.get_bucket_logging(**at)) == content(reader.get_bucket_accelerate_configuration(**at)) == {}
    assert refusal(s3.get_bucket_logging, Bucket=f"{bucket}-2") == (404, "NoSuchBucket")
    for put, get, name, off, on in (
        (s3.put_bucket_request_payment, reader.get_bucket_request_payment, "RequestPaymentConfiguration",
         {"Payer": "BucketOwner"}, {"Payer": "Requester"}),
        (s3.put_bucket_accelerate_configuration, reader.get_bucket_accelerate_configuration, "AccelerateConfiguration",
         {"Status": "Suspended"}, {"Status": "Enabled"}),
        (s3.put_bucket_versioning, s3.get_bucket_versioning, "VersioningConfiguration",
         {"Status": "Enabled", "MFADelete": "Disabled"}, {"Status": "Suspended", "MFADelete": "Enabled"}),
    ):
        put(**at, **{name: off})
        assert refusal(put, **at, **{name: on}) == NOT_IMPLEMENTED
        assert content(get(**at)) == off


@pytest.mark.ci
def test_store_wide_cors(s3, cli, bucket):
    def allowed(origin, path=f"/{bucket}/k", method="PUT"):
        asked = {"Origin": origin, "Access-Control-Request-Method": method, "Access-Control-Request-Headers": "authorization"}
        response = requests.options(s3.meta.endpoint_url + path, headers=asked)
        assert response.status_code == (200 if "access-control-allow-origin" in response.headers else 403)
        return response.headers.get("access-control-allow-origin")

    app, other = "https://a.app.test", "https://other.test"
    assert allowed(app) is None
    assert cli.run("admin", "config", "set", "it", "s3.cors_origins", "app.test").returncode != 0
    cli("admin", "config", "set", "it", "s3.cors_origins", "http://localhost:*,https://*.app.test")
    try:
        assert (allowed(app), allowed(app, "/", "GET"), allowed(app, f"/{bucket}-2"), allowed(other)) == (app, app, app, None)
        put = requests.put(s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "k"}), b"x", headers={"Origin": app})
        assert put.status_code == 200 and "ETag" in put.headers["access-control-expose-headers"]
        unsigned = requests.get(f"{s3.meta.endpoint_url}/{bucket}/k", headers={"Origin": app})
        sts = requests.post(s3.meta.endpoint_url, data={"Action": "GetCallerIdentity"}, headers={"Origin": app})
        assert unsigned.status_code == 403 and [one.headers["access-control-allow-origin"] for one in (unsigned, sts)] == [app, app]
        assert refusal(s3.get_bucket_cors, Bucket=bucket) == (404, "NoSuchCORSConfiguration")

        rules = [{"ID": "own", "AllowedOrigins": [other], "AllowedMethods": ["PUT", "GET"], "AllowedHeaders": ["*"], "MaxAgeSeconds": 0}]
        s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": rules})
        assert s3.get_bucket_cors(Bucket=bucket)["CORSRules"] == rules
        assert (allowed(app), allowed(other)) == (None, other)
        s3.delete_bucket_cors(Bucket=bucket)
        cli("admin", "config", "set", "it", "s3.cors_origins", "*")
        assert allowed(other) == "*"
    finally:
        cli("admin", "config", "reset", "it", "s3.cors_origins")
    assert allowed(app) is None


def post(s3, bucket, *conditions, key="k", body=b"x", kind=None, fields=None):
    form = s3.generate_presigned_post(bucket, key, Fields=fields, Conditions=list(conditions))
    return requests.post(form["url"], data=form["fields"], files={"file": ("name", body, kind)}).status_code


@pytest.mark.ci
def test_form_with_a_fractional_size_limit(s3, bucket):
    statuses = [post(s3, bucket, ["content-length-range", 1.5, 3.9], body=b"x" * size) for size in (1, 2, 3, 4)]
    assert statuses == [400, 204, 204, 400]


@pytest.mark.parametrize(("kind", "prefix", "field", "stored"), [
    ("image/png", None, None, "image/png"),
    ("text/html", None, None, "binary/octet-stream"),
    ("image/svg+xml", None, None, "binary/octet-stream"),
    ("text/html", "", None, "text/html"),
    ("image/png", "", "text/csv", "text/csv"),
])
def test_form_takes_the_type_of_its_file(s3, bucket, kind, prefix, field, stored):
    conditions = [] if prefix is None else [["starts-with", "$Content-Type", prefix]]
    assert post(s3, bucket, *conditions, kind=kind, fields=field and {"Content-Type": field}) == 204
    assert s3.head_object(Bucket=bucket, Key="k")["ContentType"] == stored


def test_public_read_is_accepted_where_it_is_true(s3, bucket):
    def status(key):
        return post(s3, bucket, {"acl": "public-read"}, key=key, fields={"acl": "public-read"})

    assert status("public/a") == 501
    everybody = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [
        everybody | {"Resource": f"arn:aws:s3:::{bucket}/public/*"},
        everybody | {"Resource": f"arn:aws:s3:::{bucket}/near/*", "Condition": {"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}},
    ]}))
    assert [status(key) for key in ("public/a", "near/a", "private")] == [204, 501, 501]
    assert requests.get(f"{s3.meta.endpoint_url}/{bucket}/public/a").content == b"x"
    assert refusal(s3.put_object, Bucket=bucket, Key="public/b", ACL="public-read-write") == NOT_IMPLEMENTED
    s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration={"BlockPublicAcls": True})
    assert status("public/b") == 403 and keys(s3, bucket) == ["public/a"]
