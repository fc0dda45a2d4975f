"""Searches for a value that an erasure must have removed."""

import io
import secrets
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Any
from unittest import mock

import pyarrow.parquet as pq
from pyiceberg.avro.file import AvroFile


def new_marker() -> str:
    """It is the maximum of its column, so that footers have it uncompressed, and Iceberg's bounds don't truncate it."""
    return f"zz{secrets.token_hex(6)}"


def files_with(markers: Iterable[str], folders: Iterable[Path]) -> list[str]:
    patterns = [word for marker in markers for word in ("-e", marker)]
    return subprocess.run(["grep", "-rlsF", *patterns, *map(str, folders)], capture_output=True, text=True, check=False).stdout.split()


def flattened(value: Any) -> list[Any]:
    return [part for field in value._data for part in flattened(field)] if hasattr(value, "_data") else [value]


def objects_with(marker: str, s3: Any, bucket: str) -> list[str]:
    """Of all versions. Parquet and Avro files are decoded."""
    found = []
    for version in filter(None, s3.get_paginator("list_object_versions").paginate(Bucket=bucket).search("Versions[]")):
        body = s3.get_object(Bucket=bucket, Key=version["Key"], VersionId=version["VersionId"])["Body"].read()
        texts = [body.decode("latin-1")]
        if body.startswith(b"PAR1"):
            texts.append(str(pq.read_table(io.BytesIO(body)).to_pylist()))
        if body.startswith(b"Obj\x01"):
            with AvroFile[Any](mock.Mock(**{"open.return_value": io.BytesIO(body)})) as records:
                texts += [str(dict(part) if hasattr(part, "items") else part) for record in records for part in flattened(record)]
        if any(marker in text for text in texts):
            found.append(version["Key"])
    return found
