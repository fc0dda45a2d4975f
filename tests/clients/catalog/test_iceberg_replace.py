"""A table is replaced at a new location with vended credentials, which reach nothing of anybody else's."""

import uuid

import pytest
from identity.test_policies import allow, deny, make_user, status  # noqa: F401
from pyiceberg.table.update import SetLocationUpdate

from catalog.test_table_locations import SCHEMA, Table, ids, keys_of, rows, vended


@pytest.fixture
def table(s3, warehouse):
    return Table(s3, warehouse)


@pytest.fixture
def keys(make_user):  # noqa: F811
    """Returns a function that makes a user who may use tables, has no permission for S3, and has these further statements."""
    return lambda *statements: keys_of(make_user(allow("s3tables:*"), *statements))


def put(client, table, key):
    return status(lambda: client.put_object(Bucket=table.warehouse, Key=key, Body=b"x"))


@pytest.mark.ci
def test_replace_at_a_new_location(table, keys):
    analyst, new = keys(), table.url(f"new/{table.name}")
    with table.load(*analyst).transaction() as transaction:
        transaction._apply((SetLocationUpdate(location=new),))
        transaction._table.metadata = transaction._table.metadata.model_copy(update={"location": new})
        transaction.overwrite(rows(2, 3))
    replaced = table.load(*analyst)
    assert (replaced.location(), ids(replaced)) == (new, [2, 3])
    assert all(task.file.file_path.startswith(f"{new}/data/") for task in replaced.scan().plan_files())


def test_only_an_empty_location_of_nobody_else_is_opened(s3, table, keys):
    analyst, root, other = keys(), uuid.uuid4().hex, Table(s3, table.warehouse)
    client, of_other = vended(table.load(*analyst)), vended(other.load(*analyst))
    table.put(f"{root}/used/notes", 1)
    table.catalog.create_table(f"n.{table.name}_inner", SCHEMA, location=table.url(f"{root}/outer/inner"))
    table.catalog.create_table_transaction(f"n.{table.name}_staged", SCHEMA, location=table.url(f"{root}/staged"))
    for folder in "used", "outer", "outer/inner", "outer/inner/below", "staged", "staged/below":
        assert put(client, table, f"{root}/{folder}/data/f") == 403, folder
    assert table.get(client, f"{root}/free/data/f") == 403, "a read stages nothing"

    assert put(client, table, f"{root}/free/data/f") == 200
    assert table.get(client, f"{root}/free/data/f") == 200
    table.put(f"{root}/free/notes", 1)
    assert table.get(client, f"{root}/free/notes") == 403
    assert (table.get(of_other, f"{root}/free/data/f"), put(of_other, table, f"{root}/free/data/g")) == (403, 403)


@pytest.mark.parametrize("action", ["s3tables:CreateTable", "s3tables:UpdateTable", "s3tables:PutTableData"])
def test_it_needs_the_permissions_of_a_move(table, keys, action):
    assert put(vended(table.load(*keys(deny(action)))), table, f"{uuid.uuid4().hex}/data/f") == 403
