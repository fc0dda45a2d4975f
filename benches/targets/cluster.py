"""Four nodes of Lakeport and of MinIO: idle CPU, large PUTs and competing Iceberg commits."""

import contextlib
import itertools
import json
from collections.abc import Iterator
from functools import partial

from runner import peers, usage
from runner.context import Context

from targets.figures import Figure, Report, alternate, compare, round_seconds

SIDES = "Lakeport", "MinIO"
LIMIT_S = 120
Stores = tuple[peers.Store, peers.Store]


@contextlib.contextmanager
def start(context: Context, tls: bool, block_cache: str = "off") -> Iterator[Stores]:
    """Lakeport always encrypts between nodes. MinIO does so only if clients use TLS too."""
    settings, env = context.overrides()
    with peers.own_network(), peers.both_stores(context, 4, tls, {"LAKEPORT_BLOCK_CACHE": block_cache} | env) as stores:
        stores[0].spread_leaders(context)
        for name, value in settings.items():
            stores[0].cli(context, "admin", "config", "set", "it", name, value)
        yield stores


def idle_cores(context: Context, stores: Stores) -> dict[str, float]:
    """The lower of two samples, so that a periodic job is not subtracted as if it always ran."""
    usage.settle(stores[0].pids + stores[1].pids)
    return {store.name: min(usage.cores(usage.idle(store.pids, round_seconds(context) / 5)) for _ in range(2)) for store in stores}


def net_cpu_per_gb(report: Report) -> float:
    return (report["server_cpu_seconds"] - report["idle_cores"] * report["seconds"]) / report["bytes"] * 1e9


def gb_per_second(report: Report) -> float:
    return report["bytes"] / report["seconds"] / 1e9


def idle(context: Context, stores: Stores) -> Iterator[Figure]:
    usage.settle(stores[0].pids)
    rounds = alternate(context, partial(usage.idle, stores[0].pids, round_seconds(context)))
    yield Figure("cores of four nodes", [usage.cores(used) for (used,) in rounds], at_most=0.05, raw=rounds)


def put(context: Context, stores: Stores) -> Iterator[Figure]:
    base, prefixes = idle_cores(context, stores), itertools.count()

    def upload(store: peers.Store) -> Report:
        report = store.load(context, "put", size=64 << 20, prefix=f"{next(prefixes)}/", clients=1 if context.quick else 8,
                            seconds=round_seconds(context), limit_s=LIMIT_S)
        return report | {"idle_cores": base[store.name]}

    rounds = alternate(context, *(partial(upload, store) for store in stores))
    yield from compare("CPU s/GB net of idle", SIDES, rounds, net_cpu_per_gb, at_most=0.5, raw=rounds)
    yield from compare("GB/s", SIDES, rounds, gb_per_second, at_least=2.0)


def commits(context: Context, stores: Stores) -> Iterator[Figure]:
    """The single client uses the control leader, so it needs no other node for the table's lock."""
    groups = map(json.loads, stores[0].cli(context, "admin", "cluster", "groups", "it", "--json").splitlines())
    leader = next(row["leader"] for row in groups if row["group"] == "control") - 1
    addresses = ",".join(f"{peers.HOST}:{port}" for port in stores[0].ports[leader:] + stores[0].ports[:leader])
    load = partial(context.load, address=addresses, pids=stores[0].pids, warehouse="commits", limit_s=LIMIT_S)
    load("catalog namespace")
    load("catalog create", tables=1, clients=1)
    append = partial(load, "catalog append", tables=1, snapshots=100, seconds=round_seconds(context))
    # Old metadata files are deleted only once the metadata log is full.
    append(clients=1, seconds=round_seconds(context) / 2)
    rounds = alternate(context, partial(append, clients=16), partial(append, clients=1))
    yield from compare("commits/s", ("16 clients", "one"), rounds, lambda of: of["operations_per_second"], at_least=0.8, raw=rounds)
    yield Figure("slowest commit with its retries, s", [many["latency_us"]["max"] / 1e6 for many, _ in rounds])
    yield Figure("refusals per commit", [many["conflicts"] / many["operations"] for many, _ in rounds])
    yield Figure("cores of the nodes", [usage.cores(many) for many, _ in rounds])
    yield Figure("cores of the load generator", [usage.cores(many, "client") for many, _ in rounds])
