"""A warehouse with tables of both formats, and users who have nothing but grants. They read with PyIceberg and deltalake."""

from typing import Any

import pyarrow as pa
from botocore.exceptions import ClientError
from deltalake import DeltaTable, write_deltalake
from model.server import RootClient, checked
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.exceptions import ForbiddenError

from harness.sites import add_user, catalog
from harness.store import Store

# The folders of the Delta tables. One is in the bucket of the warehouse.
FOLDERS = {"sales.orders": "data/orders", "hr.pay": "lake/pay", "ops.logs": "data/logs"}
IDS = {"sales.orders": [1], "sales.items": [2], "hr.pay": [3], "hr.people": [4], "ops.logs": [5]}
# `ann` has grants on two tables, `bob` is in the group `team` with a grant on a namespace, and `cat` has none.
GRANTED = {"ann": ["sales.items", "sales.orders"], "bob": ["hr.pay", "hr.people"], "cat": []}


def write(store: Store, folder: str, *ids: int, **options: Any) -> None:
    write_deltalake(f"s3://{folder}", pa.table({"id": ids}), storage_options=store.storage_options(), **options)


def register(store: Store, name: str, folder: str) -> None:
    namespace, table = name.split(".")
    body = {"tables": [{"name": table, "location": f"s3://{folder}"}]}
    (result,) = checked(RootClient(store).catalog("POST", f"/lake/namespaces/{namespace}/register-delta", body)).json()["tables"]
    assert result["status"] == "registered", result


def uuid_of(store: Store, name: str) -> str:
    return str(checked(RootClient(store).catalog("GET", f"/lake/namespaces/{name.replace('.', '/tables/')}/entry")).json()["uuid"])


def grant(store: Store, path: str, grantee: str, access: str = "read") -> None:
    store.cli("table", "grant", f"it/lake/{path}", grantee, access)


def revoke(store: Store, path: str, grantee: str, *access: str) -> None:
    store.cli("table", "revoke", f"it/lake/{path}", grantee, *access)


def fill(store: Store) -> Store:
    store.cli("table", "warehouse", "create", "it/lake")
    store.s3().create_bucket(Bucket="data")
    own = catalog(store)
    for name, ids in IDS.items():
        own.create_namespace_if_not_exists(name.partition(".")[0])
        if name in FOLDERS:
            write(store, FOLDERS[name], *ids)
            register(store, name, FOLDERS[name])
        else:
            own.create_table(name, pa.schema({"id": pa.int64()})).append(pa.table({"id": ids}))
    for user in GRANTED:
        add_user(store, user)
    store.cli("admin", "group", "create", "it/team", "--add", "bob")
    grant(store, "sales/orders", "ann", "write")
    grant(store, "sales/items", "ann")
    grant(store, "hr", "team")
    return store


def catalog_of(store: Store, user: str) -> RestCatalog:
    uri = f"{store.endpoint}/_iceberg"
    sign_in = {"credential": f"{user}:{user}-secret", "oauth2-server-uri": f"{uri}/v1/oauth/tokens"}
    return RestCatalog("lake", uri=uri, warehouse="lake", **sign_in)


def names(store: Store, user: str | None = None) -> list[str]:
    """The tables that a user finds, or root."""
    try:
        own = catalog_of(store, user) if user else catalog(store)
        return sorted(".".join(table) for namespace in own.list_namespaces() for table in own.list_tables(namespace))
    except ForbiddenError:
        return []


def is_allowed(call: Any, **arguments: Any) -> bool:
    """Whether an S3 request gets past authorisation."""
    try:
        call(**arguments)
    except ClientError as error:
        return bool(error.response["ResponseMetadata"]["HTTPStatusCode"] != 403)
    return True


def may_write(store: Store, user: str, folder: str) -> bool:
    bucket, prefix = folder.split("/", 1)
    return is_allowed(store.s3((user, f"{user}-secret")).put_object, Bucket=bucket, Key=f"{prefix}/_probe")


def read(store: Store, user: str, name: str, folder: str | None) -> list[int]:
    if folder:
        options = store.storage_options() | {"AWS_ACCESS_KEY_ID": user, "AWS_SECRET_ACCESS_KEY": f"{user}-secret"}
        rows = DeltaTable(f"s3://{folder}", storage_options=options).to_pyarrow_table()
    else:
        rows = catalog_of(store, user).load_table(name).scan().to_arrow()
    return sorted(rows["id"].to_pylist())


def assert_access(store: Store, ids: dict[str, list[int]] | None = None, folders: dict[str, str] | None = None,
                  **granted: list[str]) -> None:
    """Each user finds and reads exactly the tables in `GRANTED`. The arguments say what differs from the state after `fill`."""
    ids, folders = IDS | (ids or {}), FOLDERS | (folders or {})
    for user, expected in (GRANTED | granted).items():
        assert names(store, user) == expected, user
        for name in expected:
            assert read(store, user, name, folders.get(name)) == ids[name], (user, name)
        s3 = store.s3((user, f"{user}-secret"))
        for folder in set(folders.values()) - {folders.get(name) for name in expected}:
            bucket, prefix = folder.split("/", 1)
            assert not is_allowed(s3.get_object, Bucket=bucket, Key=f"{prefix}/_delta_log/{0:020}.json"), (user, folder)
