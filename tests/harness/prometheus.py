"""A real Prometheus with the packaged alert rules."""

import contextlib
import math
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import requests
import yaml

from harness.programs import PROGRAMS
from harness.store import free_port, wait_for

RULES = Path(__file__).parents[2] / "deploy/monitoring/alerts.yml"
UNIT_S = {"s": 1, "m": 60, "h": 3600, "d": 86_400}
# With scaled rules: the interval of scrapes and evaluations, and the longest `for` and range.
SCALED_INTERVAL = "250ms"
SCALED_FOR_S = 1
SCALED_RANGE_S = 6

Labels = dict[str, str]


def scaled(rules: str) -> str:
    """Shortens the rules' intervals, `for` clauses, ranges and offsets. Their thresholds stay."""

    def at_most(limit_s: int) -> Any:
        return lambda found: f"{found[1]}{min(int(found[2]) * UNIT_S[found[3]], limit_s)}s"

    rules = re.sub(r"(?m)^( +interval: ).+", rf"\g<1>{SCALED_INTERVAL}", rules)
    rules = re.sub(r"(?m)^( +for: )(\d+)([smhd])$", at_most(SCALED_FOR_S), rules)
    return re.sub(r"(\[|offset )(\d+)([smhd])\b", at_most(SCALED_RANGE_S), rules)


class Prometheus:
    """A client of the server at `url`."""

    def __init__(self, url: str) -> None:
        self.url = url

    def _get(self, path: str, **parameters: str) -> Any:
        """`None` while the server starts."""
        try:
            response = requests.get(f"{self.url}/api/v1/{path}", parameters, timeout=60)
        except requests.ConnectionError:
            return None
        assert response.status_code in (200, 503), (parameters, response.text)
        return response.json()["data"] if response.ok else None

    def query(self, expression: str) -> list[dict[str, Any]]:
        """The samples that are numbers."""
        data = self._get("query", query=expression) or {"result": []}
        return [sample for sample in data["result"] if not math.isnan(float(sample["value"][1]))]

    def alerts(self, name: str | None = None, **labels: str) -> list[dict[str, Any]]:
        """The pending and firing alerts that match, each with `state`, `labels` and `annotations`."""
        data = self._get("alerts")
        assert data is not None, f"no Prometheus responds at {self.url}"
        wanted = labels | ({"alertname": name} if name else {})
        return [alert for alert in data["alerts"] if wanted.items() <= alert["labels"].items()]

    def firing(self, name: str | None = None, **labels: str) -> list[dict[str, Any]]:
        return [alert for alert in self.alerts(name, **labels) if alert["state"] == "firing"]

    def wait_firing(self, name: str, within: float = 60, **labels: str) -> dict[str, Any]:
        """Returns the first alert that matches."""
        found: list[dict[str, Any]] = []

        def fires() -> bool:
            found[:] = self.firing(name, **labels)
            return bool(found)

        wait_for(fires, f"{name} {labels} fires", within)
        return found[0]

    def wait_silent(self, name: str, within: float = 60, **labels: str) -> None:
        wait_for(lambda: not self.alerts(name, **labels), f"{name} {labels} is silent", within)

    def wait_scraped(self) -> None:
        """Waits until every target has responded to its latest scrape."""
        wait_for(lambda: self.query("min(up) == 1"), "all nodes are scraped")


def configuration(store: Any, *, is_scaled: bool) -> dict[str, Any]:
    """What `lakeport admin prometheus generate` prints for a store, with the rules."""
    generated: dict[str, Any] = yaml.safe_load(store.cli("admin", "prometheus", "generate", "it").stdout)
    if is_scaled:
        # A scrape's timeout can't be above its interval.
        generated["scrape_configs"][0]["scrape_interval"] = "1s"
    return generated | {"rule_files": ["alerts.yml"]}


@contextlib.contextmanager
def start(home: Path, config: dict[str, Any], *, is_scaled: bool) -> Iterator[Prometheus]:
    """Runs a server in the folder `home`."""
    home.mkdir(exist_ok=True)
    (home / "prometheus.yml").write_text(yaml.safe_dump(config))
    (home / "alerts.yml").write_text(scaled(RULES.read_text()) if is_scaled else RULES.read_text())
    address = f"127.0.0.1:{free_port()}"
    command = [
        str(PROGRAMS / "prometheus"),
        "--config.file=prometheus.yml",
        "--storage.tsdb.path=tsdb",
        "--web.enable-lifecycle",
        f"--web.listen-address={address}",
    ]
    with (home / "prometheus.log").open("w") as log, subprocess.Popen(command, cwd=home, stderr=log) as process:
        try:
            server = Prometheus(f"http://{address}")
            server.wait_scraped()
            yield server
        finally:
            process.kill()


def watch(store: Any, *, is_scaled: bool = True) -> contextlib.AbstractContextManager[Prometheus]:
    """Runs a server that scrapes a started store, or all nodes of the cluster of which it is one."""
    return start(store.home / "prometheus", configuration(store, is_scaled=is_scaled), is_scaled=is_scaled)
