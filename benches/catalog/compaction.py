"""Small files made large ones by the server, beside a client that reads and writes as many bytes."""

import json
import time
import urllib.error
import urllib.request

from catalog.share import WRITER, script
from runner.context import Fault, median
from runner.results import short, table

JOB = "icebergCompaction"
NAME = "small"
TABLE = f"/bench/namespaces/n/tables/{NAME}"
MAINTENANCE = f"/warehouses/bench/namespaces/n/tables/{NAME}/maintenance/{JOB}"
# A store lets nobody wait for so long; what takes longer goes on.
ANSWER_LIMIT_S = 120
LIMIT_S = 900
COPY = {"bucket": "copies", "clients": 4, "seconds": LIMIT_S - 60, "limit_s": LIMIT_S}
LARGE_BYTES = 64 << 20
SAYS = {"compaction": "compacted by the server", "copy": f"copied by {COPY['clients']} clients"}


def run(context):
    n_files = 50 if context.quick else 1_000
    rounds = context.options.rounds or (1 if context.quick else 3)
    measured = {name: [] for name in SAYS}
    with context.own_store("compaction") as server:
        context.load("catalog namespace", server.address, [server.process.pid], namespace="n", limit_s=LIMIT_S)
        context.say(f"PyIceberg writes {n_files:,} files of a mebibyte")
        made = json.loads(script(context, WRITER, "small", "--endpoint", f"http://{server.address}", "--table", NAME, "--files", n_files))
        compactor, copier = Compactor(server, made), Copier(context, server, made)
        for round_ in range(rounds):
            works = {"compaction": compactor.compact, "copy": copier.copy}
            # Who comes second finds the drives as the first has left them.
            for name in sorted(works, reverse=round_ % 2 == 1):
                server.forget_peak()
                before, cpu = server.resident_bytes(), server.cpu_seconds()
                seconds = works[name]()
                measured[name].append({
                    "seconds": seconds, "mb_per_second": made["bytes"] / seconds / 1e6, "server_cpu_seconds": server.cpu_seconds() - cpu,
                    "resident_bytes_before": before, "peak_resident_bytes": server.peak_resident_bytes()})
                context.say(f"{SAYS[name]}: {measured[name][-1]['mb_per_second']:,.0f} MB/s")
            compactor.take_back()
    return report_of(made, rounds, measured)


class Compactor:
    """Has one table compacted, again and again."""

    def __init__(self, server, made):
        self.base, self.made = f"http://{server.address}/_iceberg/v1", made
        form = b"grant_type=client_credentials&client_id=minioadmin&client_secret=minioadmin"
        with urllib.request.urlopen(f"{self.base}/oauth/tokens", form, timeout=ANSWER_LIMIT_S) as answer:
            self.token = json.load(answer)["access_token"]
        self.small = self.snapshot()

    def ask(self, method, path, body=None):
        """Status and content of the answer."""
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        request = urllib.request.Request(self.base + path, body and json.dumps(body).encode(), headers, method=method)
        try:
            with urllib.request.urlopen(request, timeout=ANSWER_LIMIT_S) as answer:
                return answer.status, json.loads(answer.read() or b"null")
        except urllib.error.HTTPError as refused:
            return refused.code, refused.read().decode(errors="replace")

    def need(self, method, path, body=None):
        status, content = self.ask(method, path, body)
        if status not in (200, 204):
            raise Fault(f"{method} {path}: {status} {str(content)[:300]}")
        return content

    def snapshot(self):
        """The one that readers of the table get."""
        metadata = self.need("GET", TABLE)["metadata"]
        return next(s for s in metadata["snapshots"] if s["snapshot-id"] == metadata["current-snapshot-id"])

    def compact(self):
        """Gives the seconds that it took."""
        last = self.status().get("lastRunTimestamp")
        began = time.monotonic()
        status, content = self.ask("POST", f"{MAINTENANCE}/run", {})
        if status == 504:
            ended = self.end_of_run(last)
        elif status == 200:
            ended = content["status"][JOB]
        else:
            raise Fault(f"{JOB} is not done: {status} {str(content)[:300]}")
        seconds = time.monotonic() - began
        if ended.get("failureMessage"):
            raise Fault(f"{JOB} failed: {ended['failureMessage']}")
        self.check()
        return seconds

    def status(self):
        return self.need("GET", f"{MAINTENANCE}/status")["status"][JOB]

    def end_of_run(self, last):
        """What came of a run that takes longer than an answer may."""
        deadline = time.monotonic() + LIMIT_S
        while time.monotonic() < deadline:
            ended = self.status()
            if ended.get("lastRunTimestamp") != last:
                return ended
            time.sleep(0.1)
        raise Fault(f"{JOB} has not ended within {LIMIT_S} s")

    def check(self):
        summary = self.snapshot()["summary"]
        files, rows = int(summary["total-data-files"]), int(summary["total-records"])
        if rows != self.made["rows"] or files > self.made["files"] // 10:
            raise Fault(f"{self.made} became {files} files with {rows} rows")

    def take_back(self):
        """Gives readers the small files again, for the next round."""
        update = {"action": "set-snapshot-ref", "ref-name": "main", "type": "branch", "snapshot-id": self.small["snapshot-id"]}
        self.need("POST", TABLE, {"requirements": [], "updates": [update]})


class Copier:
    """Reads as many small objects, and writes their bytes as large ones."""

    def __init__(self, context, server, made):
        self.context, self.address, self.pids = context, server.address, [server.process.pid]
        self.n_small = made["files"]
        self.n_large = -(-made["bytes"] // LARGE_BYTES)
        self.small, self.large = made["bytes"] // self.n_small, made["bytes"] // self.n_large
        context.load("bucket", self.address, self.pids, bucket=COPY["bucket"])
        self.load("put", "small/", self.small, self.n_small)

    def load(self, operation, prefix, size, count):
        report = self.context.load(operation, self.address, self.pids, prefix=prefix, size=size, keys=count, count=count, **COPY)
        if report["operations"] != count:
            raise Fault(f"{report['operations']} of {count} objects were copied in time")
        return report["seconds"]

    def copy(self):
        """Gives the seconds that it took."""
        return self.load("get", "small/", self.small, self.n_small) + self.load("put", "large/", self.large, self.n_large)


def report_of(made, rounds, measured):
    rows = []
    for name, results in measured.items():
        of = lambda key: median([result[key] for result in results])
        grown = max(result["peak_resident_bytes"] - result["resident_bytes_before"] for result in results)
        rows.append([SAYS[name], f"{of('mb_per_second'):,.0f}", f"{of('seconds'):.1f}", short(of("server_cpu_seconds") / made["bytes"] * 1e9),
                     f"{grown / 1e6:.0f}"])
    ratio = median([copy["seconds"] / compaction["seconds"] for compaction, copy in zip(measured["compaction"], measured["copy"])])
    markdown = f"""{table([f"{made['files']:,} files, {made['bytes'] / 1e6:,.0f} MB", "MB/s", "s", "server CPU s/GB", "peak MB above what was there"], rows)}

Compaction reaches {ratio:.2f} of the speed of the copy. It unpacks all rows and packs them again, on the server; the copy reads objects of the same size and writes as
many bytes in objects of {LARGE_BYTES >> 20} MiB. Bytes are those of the small files, once. Medians of {rounds} rounds, in each of which the same files are compacted."""
    return {"made": made, "rounds": rounds, "results": measured, "ratio": ratio, "markdown": markdown}
