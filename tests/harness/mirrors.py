"""Mirrors for the tests of their monitoring: a real one within a store, and one that only sends reports."""

import json
import subprocess
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pyarrow as pa
from deltalake import write_deltalake
from model.server import Credentials

from harness.openapi import DocumentedApi
from harness.sites import add_user
from harness.store import BINARY, Store, wait_for

ERROR = {"code": "AccessDenied", "message": "the source refuses <b>'reader'</b>", "remedy": "renew its key"}


def listed(store: Store, path: str = "it", *options: str) -> dict[str, Any]:
    """The mirrored tables, by folder."""
    return {table["folder"]: table for table in store.cli_json("table", "mirrors", path, *options)}


def states(store: Store, path: str = "it") -> dict[str, str]:
    return {folder: table["state"] for folder, table in listed(store, path).items()}


def allow(store: Store, name: str, *statements: tuple[list[str], list[str]], verb: str = "update") -> None:
    """Sets the policy `name` to allow these actions on these resources."""
    allowed = [{"Effect": "Allow", "Action": actions, "Resource": resources} for actions, resources in statements]
    file = store.home / "policy.json"
    file.write_text(json.dumps({"Version": "2012-10-17", "Statement": allowed}))
    store.cli("admin", "policy", verb, "it", name, str(file), "--yes")


def user_with(store: Store, name: str, *statements: tuple[list[str], list[str]]) -> Credentials:
    """Creates a user with a policy and an alias of that name."""
    allow(store, name, *statements, verb="create")
    add_user(store, name, "--policy", name)
    store.cli("alias", "set", name, store.endpoint, name, f"{name}-secret")
    return Credentials(name, f"{name}-secret")


class Reports:
    """A process that says what a test wants it to."""

    def __init__(self, store: Store, bucket: str, follow: bool = True, user: Credentials | None = None) -> None:
        self.api, self.path, self.user = DocumentedApi(store), f"/mirrors/{bucket}/report", user
        self.heartbeat = {"run": uuid.uuid4().hex, "host": "etl-1", "follow": follow, "intervalMs": 10_000}

    @staticmethod
    def table(folder: str, progress: str = "current", **fields: Any) -> dict[str, Any]:
        error = {"error": ERROR} if progress in ("failed", "stopped") else {}
        source = f"https://old.example/{folder}"
        return {"folder": folder, "format": "delta", "source": source, "progress": progress, "copied": True} | error | fields

    def body(self, *tables: dict[str, Any], **fields: Any) -> dict[str, Any]:
        return self.heartbeat | {"tables": list(tables)} | fields

    def send(self, *tables: dict[str, Any], **fields: Any) -> Any:
        return self.api.call("POST", self.path, self.body(*tables, **fields), user=self.user)

    def refusal(self, *tables: dict[str, Any], **fields: Any) -> tuple[int, str]:
        return self.api.refusal("POST", self.path, self.body(*tables, **fields), user=self.user)


class DeltaMirror:
    """The table `t` of a source bucket, and its mirror in the bucket `name`. Each side has a user with only the rights that it needs."""

    def __init__(self, store: Store) -> None:
        self.store, self.name = store, f"m{uuid.uuid4().hex[:10]}"
        self.path, self.source = f"it/{self.name}", f"{self.name}-old"
        for bucket in self.name, self.source:
            store.s3().create_bucket(Bucket=bucket)
        self.append(self.source)
        user_with(store, self.source, self.reading())
        actions = ["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:ListBucket"]
        user_with(store, self.name, (actions, [f"arn:aws:s3:::{self.name}", f"arn:aws:s3:::{self.name}/*"]))
        self.command = ["table", "mirror", f"{self.source}/{self.source}", f"{self.name}/{self.name}"]

    def reading(self, folder: str = "") -> tuple[list[str], list[str]]:
        return ["s3:GetObject", "s3:ListBucket"], [f"arn:aws:s3:::{self.source}", f"arn:aws:s3:::{self.source}/{folder}*"]

    def append(self, bucket: str) -> None:
        write_deltalake(f"s3://{bucket}/t", pa.table({"id": [1]}), mode="append", storage_options=self.store.storage_options())

    def break_source(self) -> None:
        """Leaves the source's key only its log, and commits a file that it can't read."""
        allow(self.store, self.source, self.reading("t/_delta_log/"))
        self.append(self.source)

    def repair_source(self) -> None:
        allow(self.store, self.source, self.reading())

    def wait(self, state: str, node: Store | None = None) -> None:
        wait_for(lambda: states(node or self.store, self.path) == {"t": state}, f"the table is {state}", 90)

    @contextmanager
    def following(self) -> Iterator[subprocess.Popen[bytes]]:
        command = [str(BINARY), *self.command, "--follow", "--interval=1s"]
        with subprocess.Popen(command, env=self.store.env, stdout=subprocess.DEVNULL) as process:
            try:
                yield process
            finally:
                process.kill()
