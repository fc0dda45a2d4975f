"""Iceberg tables with defaults, or types that Delta lacks, are shared with Iceberg clients as they are, and with others as copies."""

import datetime as dt
import json
import uuid
from collections.abc import Iterator
from typing import Any

import pyarrow as pa
import pytest
from harness.iceberg_tables import adopt, fields_of, put, set_fields, upgrade, with_ids
from harness.rule_owner import Owner
from harness.rule_readers import rows_of
from harness.store import Store

KEY = uuid.UUID("123e4567-e89b-12d3-a456-426614174000")
# For each type, a stored value and what it is in a copy.
VALUES: dict[str, tuple[Any, Any]] = {
    "uuid": (pa.array([KEY.bytes], pa.uuid()), str(KEY)),
    "time": (pa.array([dt.time(1, 2, 3)]), "01:02:03"),
    "fixed[2]": (pa.array([b"ab"], pa.binary(2)), b"ab"),
    "timestamp_ns": (pa.array([-1], pa.timestamp("ns")), "1969-12-31T23:59:59.999999999"),
    "timestamptz_ns": (pa.array([10], pa.timestamp("ns", "UTC")), "1970-01-01T00:00:00.000000010Z"),
    "unknown": (None, None),
    "string": (pa.array(["new"]), "new"),
}


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    started = Store(tmp_path_factory.mktemp("store"), n_drives=1).start()
    yield started
    started.close()


def append(owner: Owner, kind: str, number: int) -> None:
    table, values = owner.iceberg(), VALUES[kind][0]
    rows = with_ids(pa.table({"id": [number]}), 1) if values is None else with_ids(pa.table({"id": [number], "v": values}), 1, 2)
    adopt(table, [put(table, rows)], mapping=False)


def owner_of(store: Store, kind: str) -> Owner:
    """The first row is older than the column `v`. A string has a default."""
    owner = Owner(store, pa.table({"id": [1]}))
    table, default = owner.iceberg(), {"initial-default": "old"} if kind == "string" else {}
    upgrade(table)
    set_fields(table, [*fields_of(table), {"id": 2, "name": "v", "type": kind, "required": False} | default])
    append(owner, kind, 2)
    return owner


@pytest.mark.parametrize("kind", [pytest.param("uuid", marks=pytest.mark.ci), *list(VALUES)[1:]])
def test_the_doctor_agrees_with_the_clients(store: Store, kind: str) -> None:
    owner = owner_of(store, kind)
    assert "readable by all" in store.cli("share", "create", owner.path, "s", f"i:iceberg:{owner.name}:n:i").stderr
    reader, own = owner.recipient(), rows_of(owner.iceberg().scan().to_arrow())
    assert rows_of(reader.iceberg("i").scan().to_arrow()) == own
    assert reader.pandas("i") == [{"id": 1, "v": "old" if kind == "string" else None}, {"id": 2, "v": VALUES[kind][1]}]
    findings = map(json.loads, store.cli("share", "doctor", owner.path, "--json").stdout.splitlines())
    (readable,) = [finding["message"] for finding in findings if finding.get("check") == "table"]
    assert "Python" in readable and "Iceberg clients" in readable

    owner.update("--rewrite", "on")
    assert reader.rows("i") == reader.pandas("i")
    store.cli("table", "maintenance", "run", f"{owner.path}/n/i", "--rewrite-all")
    scan = owner.iceberg().scan()
    assert len(list(scan.plan_files())) == 1 and rows_of(scan.to_arrow()) == own


@pytest.mark.parametrize("kind", ["uuid", "string"])
@pytest.mark.parametrize("options", ["namespace", "--history off", "--start-version current", "--publish manual"])
def test_iceberg_clients_follow_such_a_table_under_any_terms(store: Store, kind: str, options: str) -> None:
    owner = owner_of(store, kind)
    if options == "namespace":
        store.cli("share", "create", owner.path, "s", f"*:iceberg:{owner.name}:n")
    else:
        owner.share_history(*options.split())
    reader = owner.recipient()
    for number in 3, 4:
        append(owner, kind, number)
        if "manual" in options:
            store.cli("share", "publish", owner.path)
        assert rows_of(reader.iceberg("i").scan().to_arrow()) == rows_of(owner.iceberg().scan().to_arrow())


def test_filters_compare_nanoseconds_as_instants(store: Store) -> None:
    owner = owner_of(store, "timestamptz_ns").share()
    reader = owner.recipient()
    for condition, ids in ("v = '1970-01-01 01:00:00.00000001+01:00'", [2]), ("id = 1 OR v > '1970-01-01 00:00:00.00000001'", [1]):
        owner.update("--table", "s/i", "--row-filter", condition)
        assert reader.ids("i") == ids
    assert "must be compared with" in owner.refusal("--table", "s/i", "--row-filter", "v > 'yesterday'")
