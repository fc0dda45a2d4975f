"""Every engine's operations under every fault. A cell is named NODES-ENGINE-OPERATION-FAULT, and depends only on its name and the seed."""

import contextlib
import os
import random

import pytest
from harness.last_release import built
from harness.store import BINARY

from writers import cell
from writers.deployment import Deployment
from writers.engines import ENGINES
from writers.ledger import Violation

pytestmark = pytest.mark.release_only("needs Spark 4, and takes minutes")

SEED = os.environ.get("LAKEPORT_SEED", "1")
NODES = {"one": 1, "four": 4}
# The faults of every operation. A table that is being created has nothing to compact, and no other writer.
CREATE_FAULTS = "bad_gateway", "closed", "late", "overtaken"
FAULTS = *CREATE_FAULTS, "compaction", "rival"
# These last until the writer gives up. Spark takes up to minutes for that, DuckDB's Iceberg writer no time, and the others seconds.
LASTING_FAULTS = "outage", "abandoned"
# Release 0.3.0, which checked only that a commit comes next.
FAULTY = built("7d184170")
# Some of the cells that fail on it, and how.
DAMAGE = {
    "one-deltalake-overwrite-compaction": "the owner reads wrong rows",
    "one-deltalake-truncate-compaction": "the owner reads wrong rows",
    "one-deltalake-compact-compaction": "the owner reads wrong rows",
    "one-duckdb_iceberg-append-bad_gateway": "the owner can't read",
    "one-duckdb_iceberg-append-closed": "the owner can't read",
    "one-clickhouse_iceberg-append-closed": "the owner can't read",
    "one-deltalake-append-bad_gateway": "the change feed is wrong",
    "one-clickhouse_delta-append-closed": "the owner can't read",
}


def faults_of(nodes, engine, kind):
    faults = CREATE_FAULTS if kind == "create" else FAULTS
    if nodes == "four":
        return random.Random(f"{SEED} {engine} {kind}").choice(faults), "kill"
    can_wait = engine == "duckdb_iceberg" or (kind == "append" and not engine.startswith("spark"))
    return "none", *faults, *(LASTING_FAULTS if can_wait else ())


CELLS = [f"{nodes}-{engine}-{kind}-{fault}" for nodes in NODES for engine in ENGINES for kind in ENGINES[engine].kinds
         for fault in faults_of(nodes, engine, kind)]


@pytest.fixture(scope="module")
def new_cell(tmp_path_factory):
    """Makes the cell that a name begins with. Consecutive cells with the same nodes and binary share them."""
    running = {}

    def make(name, binary=BINARY):
        nodes, engine, *_ = name.split("-")
        if (nodes, binary) not in running:
            stack.close()
            running.clear()
            deployment = stack.enter_context(contextlib.closing(Deployment(tmp_path_factory.mktemp(nodes), NODES[nodes], binary)))
            deployment.start()
            running[nodes, binary] = deployment
        running[nodes, binary].revive()
        return cell.Cell(running[nodes, binary], ENGINES[engine], random.Random(f"{SEED} {name}"))

    with contextlib.ExitStack() as stack:
        yield make


def run(new_cell, name, binary):
    *_, kind, fault = name.split("-")
    new_cell(name, binary).run(kind, getattr(cell, fault))


@pytest.mark.parametrize("name", CELLS)
def test_cell(new_cell, name):
    run(new_cell, name, BINARY)


@pytest.mark.skipif(not FAULTY, reason="needs the binary of 7d184170: run `make last-release`")
@pytest.mark.parametrize("name", DAMAGE)
def test_known_damage_is_found(new_cell, name):
    with pytest.raises(Violation, match=DAMAGE[name]):
        run(new_cell, name, FAULTY)
