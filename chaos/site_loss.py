"""Loses a whole site. Two clusters run in network namespaces, with a slow link that is cut again and again.

Delta and Iceberg writers, compaction and vacuum work on the primary, while a reader checks that each table version on the
standby is complete and is one that the primary had. Then the primary is destroyed, and recipients go on with their profiles.
"""

import argparse
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import network

# Before any library starts a thread.
network.enter()

import delta_sharing  # noqa: E402
import pyarrow as pa  # noqa: E402
import requests  # noqa: E402
from deltalake import DeltaTable, write_deltalake  # noqa: E402
from harness.cluster import Cluster  # noqa: E402
from harness.sites import add_standby, catalog, new_token, replication, status, wait_current  # noqa: E402
from harness.store import BINARY, wait_for  # noqa: E402

DELAY_MS = 20
LINK_PORT, PUBLIC_PORT = 7000, 7001
# Enough for a file that is erasure coded.
ROWS_PER_COMMIT = 3_000
DELTA = "s3://delta/t"
Ids = list[int]


def proxy(port: int, endpoint: str, *prefix: str, delay_ms: int = 0) -> subprocess.Popen[bytes]:
    options = ["--port", str(port), "--to", endpoint.removeprefix("http://"), "--delay", str(delay_ms), "--jitter", str(delay_ms / 2)]
    return subprocess.Popen([*prefix, sys.executable, Path(__file__).parent / "faults/proxy.py", *options], stderr=subprocess.DEVNULL)


def start_site(home: Path, space: str, address: str, n_nodes: int) -> Any:
    home.mkdir()
    wrapper = home / "lakeport"
    wrapper.write_text(f'#!/bin/sh\nexec {" ".join(network.inside(space))} "{BINARY}" "$@"\n')
    wrapper.chmod(0o755)
    cluster = Cluster(home, n_nodes=n_nodes, n_drives=1)
    for node in cluster.nodes:
        node.binary, node.address, node.endpoint = str(wrapper), address, f"http://{address}:{node.port}"
        node.user, node.password = home.name, f"{home.name}-password"
        node.env |= {"LAKEPORT_ROOT_USER": node.user, "LAKEPORT_ROOT_PASSWORD": node.password}
        node.args = ["--allow-folders", "--index-groups", "2", "--console-address", "off"]
    cluster.start()
    for node in cluster.nodes:
        node.cli("admin", "info", "it", check=False)
    return cluster


def rows(commit: int) -> pa.Table:
    chance = random.Random(commit)
    return pa.table({"id": ids(commit + 1)[-ROWS_PER_COMMIT:], "noise": [chance.random() for _ in range(ROWS_PER_COMMIT)]})


def ids(n_commits: int) -> Ids:
    return list(range(n_commits * ROWS_PER_COMMIT))


class Tables:
    """One Delta and one Iceberg table, and two Iceberg tables that change only together."""

    def __init__(self, primary: Any) -> None:
        self.store, self.n_delta, self.n_iceberg = primary, 0, 0
        # By format and version: the number of appends in it.
        self.had: dict[tuple[str, int], int] = {}
        self.seen: dict[tuple[str, int], int] = {}
        self.n_pairs = 0
        primary.s3().create_bucket(Bucket="delta")
        # The log and the data files are in different index groups.
        primary.cli("admin", "range", "split", "it/delta", "--at", "t/part", "--wait")
        primary.cli("table", "warehouse", "create", "it", "lake")
        self.catalog = catalog(primary)
        self.catalog.create_namespace("n")
        for name in "t", "left", "right":
            self.catalog.create_table(f"n.{name}", rows(0).schema)
        self.write_delta()
        self.write_iceberg()

    def write_delta(self) -> None:
        options = self.store.storage_options()
        write_deltalake(DELTA, rows(self.n_delta), mode="append", storage_options=options)
        self.n_delta += 1
        table = DeltaTable(DELTA, storage_options=options)
        first = table.version()
        if self.n_delta % 3 == 0:
            self.store.cli("table", "optimize", "it/delta/t")
            table.update_incremental()
            table.create_checkpoint()
            table.vacuum(0, dry_run=False, enforce_retention_duration=False)
        self.had |= {("delta", version): self.n_delta for version in range(first, table.version() + 1)}

    def write_iceberg(self) -> None:
        table = self.catalog.load_table("n.t")
        table.append(rows(self.n_iceberg))
        self.n_iceberg += 1
        if self.n_iceberg % 3 == 0:
            self.store.cli("table", "maintenance", "run", "it/lake/n/t", "--rewrite-all")
        for snapshot in table.refresh().snapshots():
            self.had.setdefault(("iceberg", snapshot.snapshot_id), self.n_iceberg)
        change = {"requirements": [], "updates": [{"action": "set-properties", "updates": {"n": str(self.n_iceberg)}}]}
        changes = [change | {"identifier": {"namespace": ["n"], "name": name}} for name in ("left", "right")]
        self.catalog._session.post(self.catalog.url("transactions/commit"), json={"table-changes": changes}).raise_for_status()

    def note(self, version: tuple[str, int], found: Ids) -> None:
        self.seen[version] = len(found) // ROWS_PER_COMMIT
        assert sorted(found) == ids(self.seen[version]), f"{version} has wrong rows"

    def read(self, standby: Any) -> None:
        delta = DeltaTable(DELTA, storage_options=standby.storage_options())
        try:
            self.note(("delta", delta.version()), delta.to_pyarrow_table()["id"].to_pylist())
        except OSError:
            # As on the primary, a vacuum may take the files of a version that is no longer the newest.
            if DeltaTable(DELTA, storage_options=standby.storage_options()).version() == delta.version():
                raise
        theirs = catalog(standby)
        table: Any = theirs.load_table("n.t")
        self.note(("iceberg", table.current_snapshot().snapshot_id), table.scan().to_arrow()["id"].to_pylist())
        numbers = [int(theirs.load_table(f"n.{name}").properties["n"]) for name in ("left", "right", "left")]
        assert numbers == sorted(numbers), f"half of a transaction is visible: {numbers}"
        self.n_pairs += 1


def ask(endpoint: str, token: Any) -> int:
    headers = {"Authorization": f"Bearer {token['profile']['bearerToken']}"}
    try:
        return requests.get(f"{endpoint}/_delta-sharing/v1/shares", headers=headers, timeout=60).status_code
    except requests.ConnectionError:
        return 0


def run(home: Path, options: argparse.Namespace) -> dict[str, Any]:
    (space, address), (other_space, other_address) = network.build(2)
    first = start_site(home / "first", space, address, options.nodes)
    second = start_site(home / "second", other_space, other_address, options.nodes)
    primary, standby, public = first.nodes[0], second.nodes[-1], f"http://127.0.0.1:{PUBLIC_PORT}"
    balancer = proxy(PUBLIC_PORT, primary.endpoint)

    def connect(node: Any) -> subprocess.Popen[bytes]:
        return proxy(LINK_PORT, node.endpoint, *network.inside(space), delay_ms=DELAY_MS)

    link, tables, chance = connect(second.nodes[0]), Tables(primary), random.Random(options.seed)
    for store in primary, standby:
        store.cli("admin", "config", "set", "it", "delta_sharing.endpoint", public)
    primary.cli("table", "share", "create", "it/sales", "s", "delta:delta:delta:t/")
    primary.cli("table", "share", "update", "it/sales", "--add", "s:iceberg:iceberg:lake:n:t")
    kept, revoked = (new_token(primary, "sales", home / name) for name in ("kept", "revoked"))
    add_standby(primary, standby, "--endpoint", f"http://127.0.0.1:{LINK_PORT}")
    wait_current(primary)
    assert ask(standby.endpoint, revoked) == 200
    is_over = threading.Event()

    def repeat(step: Callable[[], None]) -> None:
        while not is_over.wait(0.1):
            step()

    with ThreadPoolExecutor() as pool:
        workers = [pool.submit(repeat, step) for step in (tables.write_delta, tables.write_iceberg, lambda: tables.read(standby))]

        def until(condition: Callable[[], bool], what: str) -> None:
            wait_for(lambda: any(worker.result() for worker in workers if worker.done()) or condition(), what, 180)

        def commit(n: int) -> None:
            goal = min(tables.n_delta, tables.n_iceberg) + n
            until(lambda: min(tables.n_delta, tables.n_iceberg) >= goal, "the writers go on")

        def arrive() -> None:
            goal = min(tables.n_delta, tables.n_iceberg)
            until(lambda: len({form for (form, _), n in list(tables.seen.items()) if n >= goal}) == 2, "the standby catches up")

        try:
            for cut in range(options.cuts):
                network.run("ip", "-n", other_space, "route", "add", "blackhole", address)
                commit(chance.randint(1, 3))
                if cut % 2 == 0:
                    # Requests end half sent or without their response, and the next ones reach another node.
                    link.kill()
                    link.wait()
                    link = connect(chance.choice(second.nodes))
                network.run("ip", "-n", other_space, "route", "del", "blackhole", address)
                arrive()
            primary.cli("table", "share", "token", "remove", "it", revoked["tokenId"])
            until(lambda: ask(standby.endpoint, revoked) == 401, "the revocation arrives")
            commit(1)
            # The site is lost in the middle of a round.
            network.run("ip", "-n", other_space, "route", "add", "blackhole", address)
            commit(1)
        finally:
            is_over.set()
    for worker in workers:
        worker.result()
    n_senders = sum("lakeport_replication_sent_changes_total" in metrics(node) for node in first.nodes)
    lag = status(primary)["replicas"][0]["lagSeconds"]
    first.close()
    shutil.rmtree(home / "first")
    balancer.kill()
    balancer.wait()

    proxy(PUBLIC_PORT, standby.endpoint)
    replication(standby, "promote", "--yes")
    tables.read(standby)
    assert tables.seen.items() <= tables.had.items(), f"the primary never had {tables.seen.items() - tables.had.items()}"
    wait_for(lambda: ask(public, kept) == 200, "the public address leads to the new primary")
    assert ask(public, revoked) == 401
    n_versions, last = len(tables.seen), {form: n for (form, _), n in tables.seen.items()}
    tables.store, tables.catalog, tables.n_delta, tables.n_iceberg = standby, catalog(standby), last["delta"], last["iceberg"]
    for n_new in range(2):
        for form, n_commits in last.items():
            assert sorted(delta_sharing.load_as_pandas(f"{home / 'kept'}#sales.s.{form}").id) == ids(n_commits + n_new)
        tables.write_delta()
        tables.write_iceberg()
    second.close()
    return {"versionsSeen": n_versions, "reads": tables.n_pairs, "commits": last, "sendingNodes": n_senders, "lagAtLoss": lag}


def metrics(node: Any) -> str:
    return requests.get(f"{node.endpoint}/_lakeport/metrics", auth=(node.user, node.password), timeout=60).text


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=3, help="of each site")
    parser.add_argument("--cuts", type=int, default=2)
    parser.add_argument("--seed", type=int, default=1)
    folder = Path(tempfile.mkdtemp(prefix="lakeport-sites-"))
    print(f"logs are in {folder} until the run has passed", file=sys.stderr)
    print(json.dumps(run(folder, parser.parse_args())), flush=True)
    shutil.rmtree(folder)
    # The proxies end with the namespace.
    os._exit(0)
