"""Backups through any node while clients work, and a restore of the whole store from one of them."""

import secrets
import time
from pathlib import Path
from typing import Any

from load import recipients
from load.archive import SHELVES
from load.clients import Load
from together import together

PAUSE_S, POLL_S, DONE_WITHIN_S = 5, 0.2, 60
# How long clients work before the backup that is restored.
WARM_UP_S = 5
READERS = 8


class Backups:
    def __init__(self, clients: Any, history: Any, home: Path) -> None:
        self.clients, self.history, self.folder, self.key = clients, history, home / "backups", home / "backup.key"

    def cli(self, node: Any, *words: Any, check: bool = True) -> Any:
        return node.cli("admin", "backup", *map(str, words), "--key-file", str(self.key), check=check)

    def start(self, load: Load) -> None:
        self.folder.mkdir()
        self.key.write_text(secrets.token_hex(32))
        # A schedule makes garbage collection keep the shards of the newest backup.
        self.cli(self.clients.nodes[0], "configure", "it", self.folder, "--every", "1h", "--keep", "5")
        load.start("backups", self.create, PAUSE_S)

    def create(self) -> Any:
        node = self.clients.pick()

        def request() -> dict[str, Any]:
            name, until = node.admin("POST", "backups")["id"], time.monotonic() + DONE_WITHIN_S
            while time.monotonic() < until:
                status = node.admin("GET", "backup")
                if (status.get("lastSuccess") or {}).get("id") == name:
                    verified = self.cli(node, "verify", self.folder, "--id", name, check=False)
                    return {"id": name} | ({"invalid": verified.stderr or "no message"} if verified.returncode else {})
                if (status.get("lastFailure") or {}).get("id") == name:
                    return {"result": "unknown", "error": status["lastFailure"].get("error")}
                time.sleep(POLL_S)
            return {"result": "unknown", "error": f"{name} did not finish"}
        return self.history.record(request, op="backup", node=node.name)

    def restore(self, cluster: Any, name: str) -> None:
        surveys = [node.home / "survey.json" for node in cluster.nodes]
        for node in cluster.nodes:
            # The first command for a node saves its alias, which needs the server.
            node.cli("alias", "list")
        for node in cluster.nodes:
            node.kill()
        for node, survey in zip(cluster.nodes, surveys, strict=True):
            survey.write_text(node.cli("admin", "backup", "survey", *map(str, node.drives)).stdout)
        for node in cluster.nodes:
            self.cli(node, "restore", self.folder, *node.drives, "--id", name, "--survey", *surveys, "--overwrite-metadata", "--yes")
        cluster.start()


def drill(run: Any) -> None:
    """Restores a backup that was made under load. It must have every object and commit that was acknowledged before it."""
    run.load = Load()
    for part in (run.archive, run.copies, run.tables, run.catalog):
        part.start(run.load, run.pause)
    time.sleep(WARM_UP_S)
    objects, delta, iceberg = run.archive.names(SHELVES), list(run.tables.names), list(run.catalog.rows.names)
    backup = run.backups.create()
    run.load.stop()
    assert backup["result"] == "ok", backup
    writes = [o for o in run.history.operations() if o["op"] in ("put", "append")]
    run.backups.restore(run.cluster, backup["id"])
    # The restored store may or may not have what was written after the backup began.
    run.history.begin(o | {"result": "unknown"} if o["result"] == "ok" and o["end"] >= backup["start"] else o
                      for o in writes if o["op"] == "append" or o["key"] in objects)
    run.settle()
    node = run.clients.pick()
    together(lambda name: run.archive.objects.get(run.clients.pick(), name, proof=True), objects, READERS)
    logs = [run.tables.read_log(node, name) for name in delta] + [run.catalog.rows.read(node, name) for name in iceberg]
    assert all(log["result"] == "ok" for log in logs), logs
    for name in delta + iceberg:
        def read_files(name: str = name) -> None:
            for file in recipients.query(node, run.tables.token, name)[1].values():
                recipients.fetch(node, file["url"])
        run.history.record(read_files, op="fetch", key=name, node=node.name, proof=True)
    checked = node.cli("admin", "backup", "check", "it", check=False)
    run.note("backup", id=backup["id"], **{"invalid": checked.stdout + checked.stderr} if checked.returncode else {})
    print(f"restored one of {run.history.done['backup'] - 1} backups, and read {len(objects)} objects and {len(logs)} tables", flush=True)
