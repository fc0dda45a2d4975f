"""What the tests of encryption, lifecycle rules, bucket policies and Object Lock share."""

import json
from collections.abc import Callable
from typing import Any

import delta_sharing
import pytest
from botocore.exceptions import ClientError
from pyiceberg.catalog import Catalog, load_catalog


def refusal(call: Callable[..., Any], **arguments: Any) -> tuple[int, str]:
    """Status and code of the error that an S3 call must end with."""
    with pytest.raises(ClientError) as raised:
        call(**arguments)
    return raised.value.response["ResponseMetadata"]["HTTPStatusCode"], raised.value.response["Error"]["Code"]


def keys(s3: Any, bucket: str, prefix: str = "") -> list[str]:
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket, Prefix=prefix)
    return [item["Key"] for page in pages for item in page.get("Contents", [])]


def catalog_of(store: Any, warehouse: str) -> Catalog:
    return load_catalog(warehouse, type="rest", uri=f"{store.endpoint}/_iceberg", warehouse=warehouse,
                        credential=f"{store.user}:{store.password}")


def reader(store: Any, share: str, table: str = "s.t") -> Callable[[], Any]:
    """Reads a table of a share as its recipient would."""
    profile = store.home / f"{share}.share"
    profile.write_text(json.dumps(store.cli_json("table", "share", "token", "create", f"it/{share}")[0]["profile"]))
    return lambda: delta_sharing.load_as_pandas(f"{profile}#{share}.{table}")
