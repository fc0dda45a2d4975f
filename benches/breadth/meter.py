"""Measures the CPU time of requests, and compares it with that of their baselines."""

import resource
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from runner import usage
from runner.context import Context, median
from targets.figures import Figure, Report, alternate

from breadth.site import Site

RATIO_MAX = 3.0
# How much faster than its response the cost of a request may seem to grow. It leaves room for noise.
GROWTH_MAX = 2.0
# A request that can be repeated is measured in bursts, for at most this time.
WINDOW_S, BURST = 0.25, 10
# The first requests for a past version fill different caches.
N_WARM_UPS = 3
# The most measurements of one side in a round, and the time after which no further single request is measured.
MEASUREMENTS_MAX, SINGLES_MAX_S = 7, 0.5
# The kernel adds a thread's last run to the CPU clock of its process only when the thread sleeps.
AFTERMATH_S = 0.001
# The node finishes the work of a preparation meanwhile.
PAUSE_S = 0.005
# Subtracting the idle use can leave nothing.
CPU_MS_MIN = 0.01


@dataclass(frozen=True)
class Request:
    send: Callable[[], Any]
    # Raises `Fault` for a wrong result of `send`.
    check: Callable[[Any], None]
    # Whether `send` runs a library or a command, whose CPU time counts too.
    is_local: bool = False


Side = Callable[[], Report]


@dataclass(frozen=True)
class Probe:
    name: str
    # The last one is the baseline of the others.
    sides: dict[str, Side]
    at_most: float = RATIO_MAX
    unit: str = "CPU ms"
    # Whether its result is in files that the response only names. Then only the baseline limits its cost.
    stores_result: bool = False


def commands_seconds() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


class Series:
    """Some measurements, of which the median counts: background work that meets one of them would dominate their mean."""

    def __init__(self, site: Site) -> None:
        self.site, self.n_requests, self.seconds = site, 0, 0.0
        self.cpu_ms: list[float] = []
        self.result: Any = None

    def add(self, request: Request, n_max: int = 1) -> None:
        """Measures the mean of up to `n_max` requests."""
        n_before = self.n_requests

        def work() -> None:
            deadline = time.monotonic() + WINDOW_S
            for _ in range(n_max):
                self.result = request.send()
                self.n_requests += 1
                if time.monotonic() > deadline:
                    break
            time.sleep(AFTERMATH_S)

        before, used = commands_seconds(), usage.during(self.site.pids, work)
        cpu_seconds = used["server_cpu_seconds"] - self.site.idle_cores * used["seconds"]
        if request.is_local:
            cpu_seconds += used["client_cpu_seconds"] + commands_seconds() - before
        self.seconds += used["seconds"]
        self.cpu_ms.append(max(1e3 * cpu_seconds / (self.n_requests - n_before), CPU_MS_MIN))

    def report(self, last: Request) -> Report:
        last.check(self.result)
        return {"value": median(self.cpu_ms), "measurements": self.cpu_ms, "requests": self.n_requests,
                "response_bytes": len(getattr(self.result, "data", b""))}


def repeated(site: Site, request: Request, prepare: Callable[[], object] = lambda: None) -> Side:
    """The cost of a request that was just served."""

    def measure() -> Report:
        prepare()
        for _ in range(N_WARM_UPS):
            request.send()
        time.sleep(PAUSE_S)
        series = Series(site)
        while True:
            series.add(request, BURST)
            if len(series.cpu_ms) >= MEASUREMENTS_MAX or series.seconds >= WINDOW_S or site.context.quick:
                return series.report(request)

    return measure


def each(site: Site, prepare: Callable[[], Request], n_max: int = MEASUREMENTS_MAX, seconds_max: float = SINGLES_MAX_S) -> Side:
    """The cost of requests that are sent once, each after its preparation."""

    def measure() -> Report:
        series = Series(site)
        while True:
            request = prepare()
            time.sleep(PAUSE_S)
            series.add(request)
            if series.n_requests >= n_max or series.seconds >= seconds_max or site.context.quick:
                return series.report(request)

    return measure


def after(site: Site, change: Callable[[], object], request: Request, n_max: int = MEASUREMENTS_MAX) -> Side:
    """The cost of the first request after a change."""

    def prepare() -> Request:
        change()
        return request

    def measure() -> Report:
        # This catches up with the changes that the other sides have made.
        request.send()
        return each(site, prepare, n_max)()

    return measure


def after_restart(site: Site, request: Request) -> Side:
    def prepare() -> Request:
        site.restart()
        return request

    return each(site, prepare, 1)


def scaled(context: Context, size: int) -> int:
    return int(size * context.options.scale // (10 if context.quick else 1))


def measured(site: Site, probe: Probe) -> dict[str, list[Report]]:
    """Each side's report of each round."""
    site.settle()
    rounds = alternate(site.context, *probe.sides.values())
    return {side: [reports[n] for reports in rounds] for n, side in enumerate(probe.sides)}


def figures_of(probe: Probe, reports: dict[str, list[Report]], size: str) -> Iterator[Figure]:
    *sides, baseline = reports
    for side in sides:
        ratios = [one["value"] / other["value"] for one, other in zip(reports[side], reports[baseline], strict=True)]
        yield Figure(f"{probe.name}, {size}, {side} ÷ {baseline}", ratios, at_most=probe.at_most)
    for side, rounds in reports.items():
        yield Figure(f"{probe.name}, {size}, {side}, {probe.unit}", [one["value"] for one in rounds], raw=rounds)


def compared(site: Site, size: str, probes: Iterable[Probe]) -> Iterator[Figure]:
    for probe in probes:
        yield from figures_of(probe, measured(site, probe), size)


def growth(small: list[Report], large: list[Report]) -> float:
    """The growth of a request's cost, divided by that of its response."""

    def factor(key: str) -> float:
        return float(median(one[key] for one in large) / (median(one[key] for one in small) or 1))

    return factor("value") / max(factor("response_bytes"), 1)


def at_two_sizes(site: Site, usual: int, unit: str, probes: Callable[[Site, int], Iterable[Probe]]) -> Iterator[Figure]:
    """Runs the probes at the usual size and at ten times that."""
    small: dict[str, dict[str, list[Report]]] = {}
    for size in scaled(site.context, usual), scaled(site.context, 10 * usual):
        for probe in probes(site, size):
            reports = measured(site, probe)
            yield from figures_of(probe, reports, f"{size:,} {unit}")
            if (earlier := small.setdefault(probe.name, reports)) is not reports and not probe.stores_result:
                for side in list(reports)[:-1]:
                    name = f"{probe.name}, {side}, growth of the CPU time ÷ that of the response"
                    yield Figure(name, [growth(earlier[side], reports[side])], at_most=GROWTH_MAX)
