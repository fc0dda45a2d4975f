"""Paged Delta Sharing queries: many clients at once on one large table (`benches/sharing/paging.py`)."""

import json
import subprocess
import sys
from typing import Any

from runner.results import table

from parts import sharing

SAYS = "20 clients page through a table of 1,000,000 files"
MEMORY_TARGET = 500_000_000


def run(context: Any) -> dict[str, Any]:
    n_files = 50_000 if context.quick else 1_000_000
    server, profile = context.server(), context.home / "bench.share"
    server.start()
    sharing.call(context, "make", "--endpoint", f"http://{server.address}", "--binary", context.options.binary.resolve(),
                 "--profile", profile, "--files", n_files)
    context.say("restarted, so that idle is idle")
    server.stop()
    server.start()
    command = [sys.executable, sharing.SCRIPT.with_name("paging.py"), "--profile", profile, "--pid", server.process.pid, "--files", n_files]
    report = json.loads(subprocess.run(list(map(str, command)), stdout=subprocess.PIPE, check=True).stdout)
    is_met = report["peak_over_idle_bytes"] < MEMORY_TARGET
    columns = {
        "files": f"{n_files:,}",
        "clients": report["clients"],
        "files per page": f"{report['page_size']:,}",
        "first page s": f"{report['first_page_s_max']:.1f}",
        "page p50 s": f"{report['page_s_p50']:.2f}",
        "total s": f"{report['seconds']:.0f}",
        "server CPU s": f"{report['server_cpu_s']:.0f}",
        "peak MB over idle": f"{report['peak_over_idle_bytes'] / 1e6:.0f}",
    }
    markdown = f"""{table(list(columns), [list(columns.values())])}

Target (less than {MEMORY_TARGET / 1e6:.0f} MB above idle for a million files): {"met" if is_met else "**missed**"}.

The clients are Python processes on the same machine, and all start on a cold server. The table is a log without data files."""
    return report | {"met": {"memory": is_met}, "markdown": markdown}
