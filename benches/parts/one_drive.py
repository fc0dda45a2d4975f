"""Shows that a 64 KiB range inside one cell of an object of k MiB or more touches one drive."""

import re
import time

from runner.context import Fault
from runner.results import table

SAYS = "a 64 KiB range inside one cell reads one drive, by the drives' own counters (about 20 seconds)"
MIB, RANGE, CELL, DATA = 1 << 20, 64 << 10, 1 << 20, 2
READS = re.compile(r'^lakeport_drive_io_duration_seconds_count\{(?=[^}]*op="read")[^}]*drive="([^"]+)"[^}]*\} (\d+)', re.M)
ID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


def reads(server):
    """Reads of each drive since its start; a drive counts by its id once it is open."""
    found = {drive: int(n) for drive, n in READS.findall(server.metrics()) if ID.fullmatch(drive)}
    if len(found) != 4:
        raise Fault(f"the metrics count reads of {len(found)} drives, not of 4")
    return found


def delta(server, work):
    before = reads(server)
    work()
    after = reads(server)
    return sorted((after[d] - before[d] for d in after), reverse=True)


def run(context):
    tries = 10 if context.quick else 50
    server = context.server()
    server.start()
    pid = [server.process.pid]
    context.load("bucket", server.address, pid)
    quiet = delta(server, lambda: time.sleep(3))
    context.say(f"drive reads in 3 s without a request: {quiet}")
    rows, results = [], []
    for size in (DATA * MIB, 4 * MIB + 12345, 64 * MIB):
        same = {"size": size, "keys": 1, "prefix": f"{size}/", "clients": 1}
        context.load("put", server.address, pid, count=1, **same)
        # Steps of 64 KiB never cross a cell's end, steps of 40,000 bytes begin anywhere in a block.
        for step in (RANGE, 40_000):
            one, more, most = 0, 0, 0
            for n in range(tries):
                place = 7919 * n * step % (size - RANGE)
                place -= place % step
                if place // CELL != (place + RANGE - 1) // CELL:
                    place -= place % CELL  # it would cross a cell's end: to the cell's begin
                counts = delta(server, lambda: context.load(
                    "range", server.address, pid, count=1, range_bytes=RANGE, range_from=place, seconds=60, **same))
                touched = sum(n > 0 for n in counts)
                one, more, most = one + (touched == 1), more + (touched != 1), max(most, counts[0])
            name = f"{size:,} bytes, ranges at multiples of {step:,}"
            rows.append([name, tries, one, more, most])
            results.append({"size": size, "step": step, "tries": tries, "one_drive": one, "otherwise": more, "most_reads": most})
    missed = sum(r["otherwise"] for r in results)
    whole = delta(server, lambda: context.load("get", server.address, pid, size=64 * MIB, keys=1, prefix=f"{64 * MIB}/", clients=1, count=1, seconds=60))
    context.say(f"for comparison, drive reads of a whole GET of 64 MiB: {whole}")
    if not any(whole):
        raise Fault("the counters don't move: this proves nothing")
    verdict = "met: every one of them read exactly one drive" if not missed else f"missed: {missed} ranges read none or several"
    markdown = f"""Target, a {RANGE >> 10} KiB range inside one cell of an object of k MiB or more touches one drive: {verdict}.

{table(["object", "ranges", "one drive", "otherwise", "most reads of a drive"], rows)}

Geometry 2+2, cells of 1 MiB. Counted with `lakeport_drive_io_duration_seconds_count{{op="read"}}` of each drive before and after each request; without
a request they stood still ({quiet} in 3 s), and a whole GET of 64 MiB counted {whole}."""
    return {"results": results, "idle": quiet, "whole_get": whole, "met": not missed, "markdown": markdown}
