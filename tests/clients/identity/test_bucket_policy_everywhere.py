"""A bucket's policy holds wherever a permission is checked: in listings, and for what a request only implies."""

import pytest
import requests
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from catalog.test_table_locations import Table, keys_of
from conftest import ENDPOINT

from identity import test_policies
from identity.test_bucket_access import set_policy
from identity.test_policies import allow

make_user = test_policies.make_user


def listing_with_metadata(user, bucket):
    request = AWSRequest("GET", f"{ENDPOINT}/{bucket}?list-type=2&metadata=true")
    S3SigV4Auth(Credentials(*keys_of(user)), "s3", "us-east-1").add_auth(request)
    response = requests.get(request.url, headers=dict(request.headers), timeout=30)
    assert response.status_code == 200, response.text
    return response.text


@pytest.mark.ci
@pytest.mark.parametrize(("own", "effect", "visible"), [("s3:*", "Deny", "open"), ("s3:ListBucket", "Allow", "closed")])
def test_metadata_and_tags_in_a_listing(s3, bucket, make_user, own, effect, visible):
    for key in "open", "closed":
        s3.put_object(Bucket=bucket, Key=key, Body=b"x", Metadata={"note": f"{key}-note"}, Tagging=f"case={key}-tag")
    user = make_user(allow(own))
    resource = f"arn:aws:s3:::{bucket}/closed"
    set_policy(s3, bucket, {"Effect": effect, "Principal": {"AWS": user.name}, "Action": "s3:Get*", "Resource": resource})
    listing = listing_with_metadata(user, bucket)
    values = [f"{key}-{kind}" for key in ("open", "closed") for kind in ("note", "tag")]
    assert [value for value in values if value in listing] == [f"{visible}-note", f"{visible}-tag"]


@pytest.mark.ci
def test_the_list_of_buckets(s3, bucket, make_user):
    user = make_user(allow("s3:ListAllMyBuckets"))

    def listed():
        return bucket in [entry["Name"] for entry in user.s3.list_buckets()["Buckets"]]

    assert not listed()
    set_policy(s3, bucket, {"Principal": {"AWS": user.name}, "Action": "s3:ListBucket", "Resource": f"arn:aws:s3:::{bucket}"})
    assert listed()


def test_sharing_a_namespace(cli, s3, warehouse, make_user):
    Table(s3, warehouse)
    user = make_user(allow("admin:DeltaSharing*", "s3tables:*", "s3:*"))
    share, spec = f"{user.name}/{user.name}", f"*:iceberg:{warehouse}:n"
    cli("table", "share", "create", share, "s", spec)
    cli("table", "share", "remove", share)
    set_policy(s3, warehouse, {"Effect": "Deny", "Principal": {"AWS": user.name}, "Action": "s3:GetObject"})
    try:
        user.refused("table", "share", "create", share, "s", spec)
    finally:
        s3.delete_bucket_policy(Bucket=warehouse)
