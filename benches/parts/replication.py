"""What a standby costs its primary, and how far it is behind. Both are single nodes on this machine, with half its cores each."""

import json
import math
import os
import statistics
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any

from runner.context import Context, Fault, median
from runner.nodes import USER
from runner.results import short, table

SAYS = "PUT with and without a standby, and its lag at half the full rate (about 5 minutes)"
SIZES = {"4 KiB": 4 << 10, "1 MiB": 1 << 20}
CLIENTS, LOAD_S, PACED_S, CATCH_UP_S = 32, 2, 10, 300
# In each round. Large objects fill the drives sooner.
N_TURNS = {4 << 10: 6, 1 << 20: 3}
PRIORITY, WITHOUT = "replication.upload_priority", "without"
# No standby, and values of the setting. The last is its default.
SIDES = WITHOUT, "off", "30s"
Figures = dict[str, float]


class Bench:
    def __init__(self, context: Context, primary: Any, standby: Any, size: int) -> None:
        self.context, self.primary, self.standby, self.size, self.n_loads = context, primary, standby, size, 0
        for name, server in ("it", primary), ("standby", standby):
            self.cli("alias", "set", name, f"http://{server.address}", USER, USER)
        context.load("bucket", primary.address, [])

    def cli(self, *words: str) -> str:
        env = os.environ | {"XDG_CONFIG_HOME": str(self.context.home / "config")}
        done = subprocess.run([self.context.options.binary, *words], env=env, capture_output=True, text=True)
        if done.returncode:
            raise Fault(f"{words}: {done.stderr}")
        return done.stdout

    def status(self) -> Any:
        return json.loads(self.cli("--json", "admin", "replication", "status", "it"))["replicas"][0]

    def catch_up(self) -> None:
        deadline = time.monotonic() + CATCH_UP_S
        while self.status()["state"] != "current":
            if time.monotonic() > deadline:
                raise Fault(f"the standby does not catch up: {self.status()}")
            time.sleep(0.5)

    def put(self, server: Any, **options: Any) -> float:
        """New keys; returns their number per second."""
        self.n_loads += 1
        options = {"size": self.size, "keys": 10**8, "prefix": f"{self.n_loads}/", "clients": CLIENTS, "seconds": LOAD_S} | options
        return float(self.context.load("put", server.address, [], **options)["operations_per_second"])

    def cpu_per_put(self, server: Any, count: int) -> float:
        """Until the standby has them all."""
        before = server.cpu_seconds()
        self.put(server, count=count, seconds=3_600)
        if server is self.primary:
            self.catch_up()
        return float(server.cpu_seconds() - before) / count

    def lag_at(self, rate: float) -> Figures:
        def write() -> float:
            began = time.monotonic()
            for second in range(1, PACED_S + 1):
                self.put(self.primary, count=int(rate), seconds=3_600)
                time.sleep(max(0, began + second - time.monotonic()))
            return int(rate) * PACED_S / (time.monotonic() - began)

        with ThreadPoolExecutor() as pool:
            writing, lags = pool.submit(write), []
            while not writing.done():
                lags.append(self.status()["lagSeconds"])
                time.sleep(0.7)
        return {"paced PUT/s": writing.result(), "its median lag, s": statistics.median(lags), "its highest lag, s": max(lags)}


def measure(context: Context, size: int) -> tuple[Figures, dict[str, list[float]]]:
    cores = sorted(os.sched_getaffinity(0))
    with ExitStack() as stack:
        stack.callback(os.sched_setaffinity, 0, cores)
        # Processes inherit the cores. The clients share those of the primary.
        os.sched_setaffinity(0, cores[len(cores) // 2:])
        standby = stack.enter_context(context.own_store("standby"))
        os.sched_setaffinity(0, cores[:max(1, len(cores) // 2)])
        alone, primary = (stack.enter_context(context.own_store(name)) for name in ("alone", "primary"))
        bench = Bench(context, primary, standby, size)
        context.load("bucket", alone.address, [])
        bench.cli("admin", "replication", "add", "it", "standby")
        bench.catch_up()
        for server in alone, primary:
            bench.put(server, seconds=1)
        bench.catch_up()
        rates: dict[str, list[float]] = {side: [] for side in SIDES}
        # The sides take turns in a rotating order, because the speed of a shared machine drifts.
        for turn in range(N_TURNS[size]):
            for side in SIDES[turn % 3:] + SIDES[:turn % 3]:
                if side != WITHOUT:
                    bench.cli("admin", "config", "set", "it", PRIORITY, side)
                rates[side].append(bench.put(alone if side == WITHOUT else primary))
                bench.catch_up()
        bench.cli("admin", "config", "reset", "it", PRIORITY)
        figures = {}
        rate = figures["PUT/s without a standby"] = statistics.mean(rates[WITHOUT])
        sending, plain = (bench.cpu_per_put(server, int(2 * rate)) for server in (primary, alone))
        figures["the primary's CPU per object, sending included ÷ without"] = sending / plain
        figures |= bench.lag_at(rate / 2)
        bench.catch_up()
        return figures, rates


def ratio(rounds: list[dict[str, list[float]]], side: str) -> str:
    """The geometric mean over all turns, with its standard error."""
    logs = [math.log(own / plain) for rates in rounds for own, plain in zip(rates[side], rates[WITHOUT], strict=True)]
    mean = math.exp(statistics.mean(logs))
    return f"{mean:.2f} ± {mean * statistics.stdev(logs) / math.sqrt(len(logs)):.2f}"


def run(context: Context) -> dict[str, Any]:
    n_rounds = context.options.rounds or (1 if context.quick else 3)
    rounds = {name: [measure(context, size) for _ in range(n_rounds)] for name, size in SIZES.items()}
    lines = [[name, *(short(median([one[name] for one, _ in found])) for found in rounds.values())] for name in rounds["4 KiB"][0][0]]
    lines += [[f"PUT/s with upload priority {side} ÷ without", *(ratio([rates for _, rates in found], side) for found in rounds.values())]
              for side in SIDES[1:]]
    return {"rounds": rounds, "markdown": table([f"median of {n_rounds}", *SIZES], lines)}
