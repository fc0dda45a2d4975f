"""DuckDB at the Iceberg REST catalog: it stages tables, and commits transactions over several at once."""

import pytest

from harness import duck
from conftest import ACCESS_KEY, ENDPOINT, SECRET_KEY

pytestmark = pytest.mark.ci


@pytest.fixture
def db(warehouse):
    with duck.open_lake(ENDPOINT, warehouse, ACCESS_KEY, SECRET_KEY) as connection:
        connection.execute("CREATE SCHEMA IF NOT EXISTS lake.n")
        yield connection


def test_write_and_read(db):
    db.execute("CREATE TABLE lake.n.t AS SELECT range AS id, 'x' || range AS name FROM range(1000)")
    assert db.execute("SELECT count(*), sum(id) FROM lake.n.t").fetchone() == (1000, 499500)
    db.execute("INSERT INTO lake.n.t VALUES (1000, 'last')")
    db.execute("DELETE FROM lake.n.t WHERE id < 10")
    assert db.execute("SELECT count(*), min(id) FROM lake.n.t").fetchone() == (991, 10)


def test_a_transaction_over_two_tables(db):
    db.execute("CREATE TABLE lake.n.a (id BIGINT)")
    db.execute("CREATE TABLE lake.n.b (id BIGINT)")
    db.execute("BEGIN")
    db.execute("INSERT INTO lake.n.a VALUES (1)")
    db.execute("INSERT INTO lake.n.b VALUES (2)")
    db.execute("ROLLBACK")
    assert db.execute("SELECT count(*) FROM lake.n.a").fetchone() == (0,)
    db.execute("BEGIN")
    db.execute("INSERT INTO lake.n.a VALUES (1)")
    db.execute("INSERT INTO lake.n.b VALUES (2)")
    db.execute("COMMIT")
    both = "SELECT id FROM lake.n.a UNION ALL SELECT id FROM lake.n.b ORDER BY 1"
    assert db.execute(both).fetchall() == [(1,), (2,)]
