"""Four nodes under 0.5 to 4 times their capacity, limited by CPU or by a link, beside MinIO."""

import contextlib
import http.client
import os
import re
import shutil
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from runner import peers
from runner.context import Context, Fault
from runner.results import short, table
from runner.switch import Switch, switched_network

SAYS = "0.5 to 4 times the capacity of four nodes, limited by CPU and by a link, beside MinIO (about 7 minutes)"
NODES, PORT = 4, 9000
UPLOAD_BYTES = 100_000
OBJECTS: dict[str, Any] = {"size": 4 << 20, "keys": 25}
READY = {"lakeport": "/_lakeport/health/ready", "minio": "/minio/health/ready"}
# The time-out is the default of Kubernetes.
PROBE_EVERY_S, PROBE_TIMEOUT_S = 0.5, 1
# The targets are for this multiple, whose step is twice as long as the others.
TARGET_MULTIPLE = 4
Report = dict[str, Any]
Metrics = dict[tuple[int, str], float]


@dataclass(frozen=True)
class Limit:
    # How many nodes get requests.
    nodes: int
    # The other requests are uploads. It is odd, so that downloads go to all nodes.
    download_every: int
    # Connections that measure the capacity, and the most that an open loop may use.
    clients: int
    connections: int


LIMITS = {"cpu": Limit(nodes=NODES, download_every=51, clients=64, connections=1000),
          "link": Limit(nodes=1, download_every=1, clients=4, connections=128)}


def get(store: peers.Store, node: int, path: str, timeout: float, headers: dict[str, str]) -> tuple[int, str]:
    with contextlib.closing(http.client.HTTPConnection(store.host(node), PORT, timeout=timeout)) as connection:
        connection.request("GET", path, headers=headers)
        response = connection.getresponse()
        return response.status, response.read().decode()


def probe(store: peers.Store, node: int, is_over: threading.Event) -> list[str]:
    """The status or error of each readiness probe."""
    seen = []
    while not is_over.wait(PROBE_EVERY_S):
        began = time.monotonic()
        try:
            status, body = get(store, node, READY[store.name], PROBE_TIMEOUT_S, {})
            is_late = time.monotonic() - began > PROBE_TIMEOUT_S
            seen.append("timed out" if is_late else "ok" if status == 200 else f"{status} {body[:200].strip()}")
        except (OSError, http.client.HTTPException) as error:
            seen.append(str(error))
    return seen


def scrape(store: peers.Store) -> Metrics:
    """Lakeport's metrics by node and series. A node that is still recovering from a step may refuse for a while."""
    found: Metrics = {}
    deadline, token = time.monotonic() + 60, {"Authorization": f"Bearer {peers.ROOT}:{peers.ROOT}"}
    for node in range(NODES) if store.name == "lakeport" else ():
        while (response := get(store, node, "/_lakeport/metrics", 60, token))[0] != 200:
            if time.monotonic() > deadline:
                raise Fault(f"node {node + 1} serves no metrics: {response}")
            time.sleep(0.5)
        found |= {(node, series): float(value) for series, value in re.findall(r"^(\w.*) (\S+)$", response[1], re.MULTILINE)}
    return found


def terms(metrics: Metrics) -> int:
    """The sum of the Raft groups' terms. No leader changes without raising it."""
    groups = {series for _, series in metrics if series.startswith("lakeport_raft_term{")}
    if not groups:
        raise Fault("the metrics have no lakeport_raft_term")
    return int(sum(max(metrics.get((node, series), 0) for node in range(NODES)) for series in groups))


def show_metrics(context: Context, before: Metrics, during: Metrics, after: Metrics) -> None:
    """Prints, for each node, the increase of counters and the value of gauges under load."""
    for series in sorted({series for _, series in after if re.search(context.options.metrics, series) and "_bucket{" not in series}):
        is_counter = series.partition("{")[0].endswith(("_total", "_sum", "_count"))
        keys = [(node, series) for node in range(NODES)]
        values = [after.get(key, 0) - before.get(key, 0) if is_counter else during.get(key, 0) for key in keys]
        if any(values):
            context.say(f"    {series} {'+' if is_counter else '='} {' | '.join(short(value) or '0' for value in values)}")


def step(context: Context, store: peers.Store, switch: Switch, limit: Limit, seconds: float, **load: Any) -> Report:
    """Runs the generator until its requests have ended, and watches the nodes meanwhile."""
    def link_bytes() -> int:
        return sum(map(switch.received_bytes, range(limit.nodes)))

    before, received, is_over = scrape(store), link_bytes(), threading.Event()
    addresses = ",".join(f"{store.host(node)}:{PORT}" for node in range(limit.nodes))
    with ThreadPoolExecutor(NODES + 1) as threads:
        probing = [threads.submit(probe, store, node, is_over) for node in range(NODES)]
        during = threads.submit(lambda: scrape(store) if context.options.metrics and not is_over.wait(seconds * 0.75) else {})
        try:
            report = context.load("offer", addresses, [process.pid for process in store.processes], **OBJECTS, **load,
                                  upload_size=UPLOAD_BYTES, download_every=limit.download_every,
                                  warmup_seconds=seconds * 0.2, seconds=seconds * 0.8)
        finally:
            is_over.set()
    report["link_bytes"] = link_bytes() - received
    probes, after = [result for node in probing for result in node.result()], scrape(store)
    report["errors"] |= {f"probe {result}": probes.count(result) for result in set(probes) - {"ok"}}
    report |= {"probes": len(probes), "failed_probes": len(probes) - probes.count("ok"),
               "leader_changes": terms(after) - terms(before) if after else None}
    context.say(f"  sent {report['sent'] / report['seconds']:.1f}/s, delivered {report['delivered_per_second']:.1f}/s")
    for error, count in sorted(report["errors"].items(), key=lambda item: -item[1])[:8]:
        context.say(f"    {count} × {error}")
    if context.options.metrics:
        show_metrics(context, before, during.result(), after)
    return report


@contextlib.contextmanager
def cluster(context: Context, product: str, switch: Switch, cores: list[int]) -> Iterator[peers.Store]:
    """One product at 12+4, with the objects to download."""
    pin = ["taskset", "--cpu-list", ",".join(map(str, cores))]
    # Cached blocks would not cross the link, and MinIO has no such cache.
    store = peers.Store(product, context.home / product, [PORT] * NODES, None, hosts=switch.hosts,
                        wrappers=[enter + pin for enter in switch.enter], extra_env={"LAKEPORT_BLOCK_CACHE": "off"})
    settings, env = context.overrides()
    store.extra_env |= env
    try:
        store.start(context.options.binary.resolve() if product == "lakeport" else Path("minio"), store.home)
        store.wait_ready()
        if product == "lakeport":
            store.match_minio(context)
            store.spread_leaders(context)
            for name, value in settings.items():
                store.cli(context, "admin", "config", "set", "it", name, value)
        store.load(context, "bucket")
        store.load(context, "put", count=OBJECTS["keys"], clients=2, seconds=600, **OBJECTS)
        yield store
    finally:
        for process in store.processes:
            process.kill()
            process.wait()
        context.keep_log(store.home / "server.log")
        shutil.rmtree(store.home)


def measure(context: Context, product: str, name: str, cores: list[int]) -> Report:
    limit, seconds = LIMITS[name], context.options.step_seconds or (4 if context.quick else 10)
    with switched_network(NODES) as switch, cluster(context, product, switch, cores) as store:
        if name == "link":
            switch.throttle(0, context.options.link_mbit)
        context.say(f"{name}, {product}: capacity")
        steps: list[Report] = [step(context, store, switch, limit, seconds, clients=limit.clients) | {"multiple": None}]
        if not (capacity := steps[0]["delivered_per_second"]):
            raise Fault(f"{product} delivered nothing to {limit.clients} clients: {steps[0]['errors']}")
        for multiple in context.options.multiples:
            context.say(f"{name}, {product}: {multiple:g} times")
            length = seconds * (2 if multiple == TARGET_MULTIPLE else 1)
            report = step(context, store, switch, limit, length, clients=limit.connections, rate=multiple * capacity)
            steps.append(report | {"multiple": multiple})
    peak = max(report["delivered_per_second"] for report in steps)
    for report in steps:
        sent = report["sent"] / report["seconds"]
        report |= {"of_peak": report["delivered_per_second"] / peak, "sent_of_capacity": sent / capacity, "sent_of_peak": sent / peak}
    met = next((targets(report) for report in steps if report["multiple"] == TARGET_MULTIPLE), {})
    return {"limit": name, "product": product, "capacity": capacity, "peak": peak, "steps": steps, "targets": met}


def targets(report: Report) -> dict[str, bool | None]:
    """Whether each is met; `None` if it doesn't apply."""
    return {
        "95 % of the load is sent": report["sent"] >= 0.95 * (report["sent"] + report["not_sent"]),
        "85 % of the peak is delivered": report["of_peak"] >= 0.85,
        "no download is cut off": report["cut_off"] == 0 and report["downloaded"] > 0,
        "every request succeeds or is refused": report["no_response"] + report["unfinished"] + report["failed"] == 0,
        "99 % of refusals take under a second": report["refusal_us"]["p99"] < 1e6 if report["refused"] else None,
        "every readiness probe passes": report["failed_probes"] == 0,
        "no leader changes": None if report["leader_changes"] is None else report["leader_changes"] == 0,
    }


def column(report: Report) -> dict[str, Any]:
    def p99(name: str) -> str:
        return short((report[name]["p99"] or 0) / 1e3)

    return {
        "sent ÷ capacity / ÷ peak": f"{report['sent_of_capacity']:.2f} / {report['sent_of_peak']:.2f}",
        "delivered, requests/s": f"{report['delivered_per_second']:.1f}",
        "delivered ÷ peak": f"{report['of_peak']:.2f}",
        "requests/s with warm-up and drain": f"{(report['uploaded'] + report['downloaded']) / report['seconds_with_drain']:.1f}",
        "downloads whole / cut off": f"{report['downloaded']} / {report['cut_off']}",
        "no response / unfinished": f"{report['no_response']} / {report['unfinished']}",
        "refusals / other errors": f"{report['refused']} / {report['failed']}",
        "p99 of refusals, ms": p99("refusal_us"),
        "p99 of uploads, ms": p99("upload_us"),
        "p99 of downloads, ms": p99("download_us"),
        "failed readiness probes": f"{report['failed_probes']} of {report['probes']}",
        "leader changes": "" if report["leader_changes"] is None else report["leader_changes"],
        "link bytes ÷ delivered bytes": f"{report['link_bytes'] / report['bytes']:.2f}" if report["bytes"] else "",
        "link, Mbit/s": short(report["link_bytes"] * 8e-6 / report["seconds_with_drain"]),
        "cores of servers / generator": " / ".join(f"{report[f'{of}_cpu_seconds'] / report['seconds']:.2f}" for of in ("server", "client")),
    }


def markdown(results: list[Report]) -> str:
    texts, names = [], [f"{result['limit']}, {result['product']}" for result in results]
    for name, result in zip(names, results, strict=True):
        head = [f"{report['multiple']:g} ×" if report["multiple"] else "capacity" for report in result["steps"]]
        columns = [column(report) for report in result["steps"]]
        texts.append(table([name, *head], [[row, *(cells[row] for cells in columns)] for row in columns[0]]))
    words = {True: "met", False: "**missed**", None: "n/a"}
    if rows := [[target, *(words[result["targets"][target]] for result in results)] for target in results[0]["targets"]]:
        texts.append(table([f"at {TARGET_MULTIPLE} times the capacity", *names], rows))
    return "\n\n".join(texts)


def run(context: Context) -> Report | None:
    options = context.options
    sections = options.sections.split(",") if options.sections else []
    if unknown := set(sections) - {*LIMITS, *READY}:
        raise Fault(f"no such section: {', '.join(unknown)}; there are {', '.join([*LIMITS, *READY])}")
    limits, products = ([name for name in names if name in sections] or list(names) for names in (list(LIMITS), list(READY)))
    if reason := peers.unavailable(needs_minio="minio" in products):
        context.say(f"skipped: {reason}")
        return None
    allowed = sorted(os.sched_getaffinity(0))
    cores = allowed[:options.server_cores]
    os.sched_setaffinity(0, allowed[len(cores):] or allowed)
    try:
        results = [measure(context, product, limit, cores) for limit in limits for product in products]
    finally:
        os.sched_setaffinity(0, allowed)
    missed = [f"{result['limit']}: {target}" for result in results for target, is_met in result["targets"].items()
              if result["product"] == "lakeport" and is_met is False]
    return {"minio": peers.minio_version() if "minio" in products else None, "server_cores": len(cores), "link_mbit": options.link_mbit,
            "settings": options.set, "results": results, "failed": missed, "markdown": markdown(results)}
