"""A node of 24 drives with the segment count of 20 TB each: start time, open files, idle CPU and memory.

Removing the files afterwards can take an hour on a file system mounted with `discard`; `--work /dev/shm` avoids that.
"""

import os
import re
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from runner.context import Context, Fault, Server
from runner.results import table

SAYS = "24 drives with 74,500 sparse segments each (about 5 minutes, 8 GB and 1.8 million inodes)"
N_DRIVES, FULL_SEGMENTS, QUICK_SEGMENTS, TARGET_S = 24, 74_500, 2_000, 30


def gauges(server: Server, name: str) -> list[float]:
    """One value per open drive."""
    return [float(value) for value in re.findall(rf'^{name}{{drive="[0-9a-f-]{{36}}"}} (\S+)', server.metrics(), re.M)]


def all_drives_serve(server: Server) -> bool:
    return gauges(server, "lakeport_drive_state").count(1) == N_DRIVES


def measure(server: Server, name: str, idle_s: int) -> dict[str, Any]:
    ready_s = server.start(all_drives_serve)
    start_cpu_s = server.cpu_seconds()
    # The directories are listed once, just after the start.
    time.sleep(5)
    before = server.cpu_seconds()
    time.sleep(idle_s)
    idle_cores = (server.cpu_seconds() - before) / idle_s
    if not all_drives_serve(server):
        raise Fault("a drive failed after the start")
    return {
        "state": name, "ready_s": round(ready_s, 1), "start_cpu_s": round(start_cpu_s, 1),
        "open_files": len(os.listdir(f"/proc/{server.process.pid}/fd")), "idle_cpu_percent": round(100 * idle_cores, 1),
        "resident_mib": server.resident_bytes() >> 20, "used_tb": round(sum(gauges(server, "lakeport_drive_used_bytes")) / 1e12, 1),
    }


def add_segments(context: Context, server: Server, count: int) -> None:
    tool = context.options.tools / "examples" / "sparse_segments"
    if not tool.exists():
        raise Fault(f"{tool} is not there: `make bench` builds it")
    commands = [[str(tool), str(count), f"{server.home}/d{n}"] for n in range(1, N_DRIVES + 1)]
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        list(pool.map(subprocess.check_call, commands))
    # Or the server's first flushes would wait for all of that.
    subprocess.check_call(["sync", "--file-system", str(server.home)])


def run(context: Context) -> dict[str, Any]:
    count = context.options.segments or (QUICK_SEGMENTS if context.quick else FULL_SEGMENTS)
    idle_s = 10 if context.quick else 20
    server = context.server()
    server.n_drives = N_DRIVES
    server.start(all_drives_serve)
    server.stop()
    results = [measure(server, "empty", idle_s)]
    server.stop()
    began = time.monotonic()
    add_segments(context, server, count)
    context.say(f"made {N_DRIVES * count:,} segments in {time.monotonic() - began:.0f} s")
    results.append(measure(server, "full, after a shutdown", idle_s))
    server.stop(signal.SIGKILL)
    results.append(measure(server, "full, after kill -9", idle_s))
    met = all(result["ready_s"] <= TARGET_S for result in results)
    heads = ["drives", "all ready, s", "CPU until then, s", "open files", "idle CPU, % of a core", "memory, MiB", "counted as used, TB"]
    markdown = f"""Target, {N_DRIVES} drives of {count:,} segments ready within {TARGET_S} s: {"met" if met else "missed"}.

{table(heads, [list(result.values()) for result in results])}

Segments are sparse files with a valid header and a row in the extent map, and hold no shards. Their size follows the file system.
Idle CPU is measured over {idle_s} s and includes the background audit of segment headers. The page cache is warm."""
    return {"segments_per_drive": count, "results": results, "met": met, "markdown": markdown}
