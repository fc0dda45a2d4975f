"""What the tests of replication share. `contents` reads a store with boto3, independently of `replication verify`."""

import hashlib
import json
from pathlib import Path
from typing import Any

from botocore.exceptions import ClientError
from pyiceberg.catalog.rest import RestCatalog

from harness.store import Store, wait_for

CUSTOMER_KEY = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
BUCKET_SETTINGS = """bucket_versioning bucket_tagging bucket_encryption bucket_policy bucket_lifecycle_configuration
object_lock_configuration bucket_notification_configuration"""


def replication(store: Store, verb: str, *words: str, check: bool = True) -> Any:
    return store.cli("admin", "replication", verb, "it", *words, check=check)


def status(store: Store) -> Any:
    return store.cli_json("admin", "replication", "status", "it")[0]


def add_standby(primary: Store, standby: Store, *options: str, check: bool = True) -> Any:
    primary.cli("alias", "set", "other", standby.endpoint, standby.user, standby.password)
    return replication(primary, "add", "other", *options, check=check)


def wait_current(primary: Store, within: float = 90) -> None:
    def is_current() -> bool:
        found = primary.cli_json("admin", "replication", "status", "it", check=False)
        return bool(found) and {replica["state"] for replica in found[0].get("replicas", [])} == {"current"}

    try:
        wait_for(is_current, "the replicas are current", within)
    except AssertionError as error:
        raise AssertionError(f"{error}: {status(primary)}") from None


def catalog(store: Store, warehouse: str = "lake") -> RestCatalog:
    properties = {"oauth2-server-uri": f"{store.endpoint}/_iceberg/v1/oauth/tokens", "s3.endpoint": store.endpoint,
                  "s3.region": "us-east-1", "s3.access-key-id": store.user, "s3.secret-access-key": store.password}
    credential = f"{store.user}:{store.password}"
    return RestCatalog(warehouse, uri=f"{store.endpoint}/_iceberg", warehouse=warehouse, credential=credential, **properties)


def new_token(store: Store, share: str, profile: Path) -> Any:
    token = store.cli_json("table", "share", "token", "create", f"it/{share}")[0]
    profile.write_text(json.dumps(token["profile"]))
    return token


def answer(call: Any, **arguments: Any) -> Any:
    try:
        return call(**arguments) | {"ResponseMetadata": None}
    except ClientError as error:
        if error.response["ResponseMetadata"]["HTTPStatusCode"] != 404:
            raise
        return error.response["Error"]["Code"]


def contents(store: Store) -> dict[tuple[str, ...], Any]:
    """Every bucket's settings, and every version with its headers, tags, parts and bytes."""
    s3, found = store.s3(), dict[tuple[str, ...], Any]()
    for bucket in s3.list_buckets()["Buckets"]:
        name = bucket["Name"]
        found[name,] = [bucket, *(answer(getattr(s3, f"get_{setting}"), Bucket=name) for setting in BUCKET_SETTINGS.split())]
        for page in s3.get_paginator("list_object_versions").paginate(Bucket=name):
            found |= {(name, marker["Key"], marker["VersionId"]): marker for marker in page.get("DeleteMarkers", [])}
            for place, version in enumerate(page.get("Versions", [])):
                named = {"Bucket": name, "Key": version["Key"], "VersionId": version["VersionId"]}
                read = answer(s3.get_object, **named, **(CUSTOMER_KEY if version["Key"].startswith("sse-c") else {}))
                read["Body"] = hashlib.sha256(read["Body"].read()).hexdigest()
                tags = read.get("TagCount") and answer(s3.get_object_tagging, **named)
                parts = "-" in version["ETag"] and answer(s3.get_object_attributes, **named, ObjectAttributes=["ObjectParts", "Checksum"])
                found[tuple(named.values())] = [place, version, read, tags, parts]
    return found


def add_user(store: Store, name: str, *options: str) -> None:
    """With the access key `NAME` and the secret `NAME-secret`."""
    (store.home / "secret").write_text(f"{name}-secret")
    store.cli("admin", "user", "create", "it", name, *options)
    store.cli("admin", "key", "create", "it", name, "--access-key", name, "--secret-file", str(store.home / "secret"))
