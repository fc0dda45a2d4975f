"""Every way in which the store's own users read, as requests that the public listener must refuse.

As a program it prints their statuses: `staff.py ENDPOINT BUCKET/KEY < CREDENTIALS`, with the JSON of `credentials`.
"""

import hashlib
import json
import sys
from typing import Any

import boto3
import requests
from botocore.auth import HmacV1Auth, HmacV1QueryAuth, S3SigV4Auth, S3SigV4QueryAuth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials


def signed(method: str, url: str, key: list[str], headers: dict[str, str] | None = None) -> requests.Response:
    request = AWSRequest(method, url, headers={"x-amz-content-sha256": hashlib.sha256().hexdigest()})
    SigV4Auth(Credentials(*key), "s3", "us-east-1").add_auth(request)
    return requests.request(method, url, headers=dict(request.headers) | (headers or {}), timeout=60, allow_redirects=False)


def credentials(endpoint: str, key: str, secret: str) -> dict[str, Any]:
    """An access key, and what the internal endpoint gives for it."""
    sts = boto3.client("sts", "us-east-1", endpoint_url=endpoint, aws_access_key_id=key, aws_secret_access_key=secret)
    session = sts.assume_role(RoleArn="arn:aws:iam::000000000000:role/any", RoleSessionName="test")["Credentials"]
    token = requests.post(f"{endpoint}/_iceberg/v1/oauth/tokens", {"grant_type": "client_credentials"}, auth=(key, secret), timeout=60)
    return {"key": [key, secret], "session": [session[name] for name in ("AccessKeyId", "SecretAccessKey", "SessionToken")],
            "token": token.json()["access_token"]}


def statuses(endpoint: str, path: str, held: dict[str, Any]) -> dict[str, int]:
    """For root at an internal endpoint, all are 200. `path` is an object that a bucket policy has made public."""
    found = {"anonymous": requests.get(f"{endpoint}/{path}", timeout=60)}
    for name in ("key", "session"):
        key, scope = Credentials(*held[name]), ("s3", "us-east-1")
        for signer in (S3SigV4Auth(key, *scope), S3SigV4QueryAuth(key, *scope), HmacV1Auth(key), HmacV1QueryAuth(key)):
            signer.add_auth(request := AWSRequest("GET", f"{endpoint}/{path}"))
            headers = {} if "?" in str(request.url) else dict(request.headers)
            found[f"{name}, {type(signer).__name__}"] = requests.get(request.url, headers=headers, timeout=60)
        for route in ("/", "/_lakeport/admin/v1/users", "/_iceberg/v1/warehouses", "/_lakeport/metrics"):
            found[f"{name}, {route}"] = signed("GET", endpoint + route, held[name])
    form = "Action=AssumeRole&Version=2011-06-15"
    request = AWSRequest("POST", f"{endpoint}/", {"content-type": "application/x-www-form-urlencoded"}, form)
    SigV4Auth(Credentials(*held["key"]), "sts", "us-east-1").add_auth(request)
    found["STS"] = requests.post(request.url, form, headers=dict(request.headers), timeout=60)
    catalog = f"{endpoint}/_iceberg/v1"
    found["OAuth"] = requests.post(f"{catalog}/oauth/tokens", {"grant_type": "client_credentials"}, auth=tuple(held["key"]), timeout=60)
    found["bearer"] = requests.get(f"{catalog}/warehouses", headers={"Authorization": f"Bearer {held['token']}"}, timeout=60)
    return {name: response.status_code for name, response in found.items()}


def publish(s3: Any) -> str:
    """Creates an object that anyone may read, and returns its path."""
    s3.create_bucket(Bucket="open")
    s3.put_object(Bucket="open", Key="file", Body=b"x")
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::open/*"}
    s3.put_bucket_policy(Bucket="open", Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    return "open/file"


if __name__ == "__main__":
    print(json.dumps(statuses(sys.argv[1], sys.argv[2], json.load(sys.stdin))))
