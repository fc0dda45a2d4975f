"""What queries of restricted tables cost on the reference deployment: `make bench-restricted`. It needs root and Spark 4's jars."""

import datetime as dt
import json
import os
import statistics
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from harness.reference import HERE, PRIVATE_CA, Deployment
from harness.store import BINARY

FOLDER = Path(__file__).resolve().parent


def spark_bytes(site: Deployment) -> dict[str, float]:
    """What the partner receives for a query of one day of the large file, as the median of three days."""
    env = {name: os.environ[name] for name in ("LAKEPORT_SPARK_JARS", "SPARK_HOME", "JAVA_HOME", "PYTHONPATH")}
    site.ops.run("scp large.share partner:")

    def received() -> int:
        return int(site.partner.run("awk '/eth0:/ { print $2 }' /proc/net/dev"))

    with site.partner.spawn(f"python3 {HERE}/reader.py spark large.share", env, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as spark:
        def query(table: str, age: int) -> int:
            before = received()
            print(f"large.s.{table} id note day=current_date-{age}", file=spark.stdin, flush=True)
            result = next(line for line in spark.stdout or [] if line.startswith("result "))
            assert json.loads(result.removeprefix("result "))[0] == 30_000, result
            return received() - before

        return {table: statistics.median(query(table, age) for age in (100, 350, 600)) for table in ("whole", "listed", "masked")}


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        site = Deployment(Path(folder))
        try:
            site.set_up()
            # The off-site backup would compete for the CPUs.
            site.ops.run("lakeport admin replication remove here/offsite")
            result: dict[str, Any] = json.loads(site.ops.run(f"python3 {FOLDER}/on_ops.py", PRIVATE_CA, timeout=3600))
            print(result, flush=True)
            result["sparkBytes"] = spark_bytes(site)
            # The sum over the node and its workers.
            peak = ("cd /proc && node=$(cat /run/lakeport.pid) && for pid in $node $(cat $node/task/*/children); do cat $pid/status; done"
                    " | awk '/VmHWM/ { sum += $2 } END { print sum }'")
            result["peakMiB"] = [int(node.run(peak)) >> 10 for node in site.nodes]
        finally:
            site.close()
    result |= {"version": subprocess.check_output([BINARY, "--version"], text=True).strip(), "cpus": os.cpu_count()}
    print(text := json.dumps(result, indent=1))
    (FOLDER.parent / f"results/{dt.datetime.now(dt.UTC).date()}-restricted.json").write_text(f"{text}\n")


if __name__ == "__main__":
    main()
