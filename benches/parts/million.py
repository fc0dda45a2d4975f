"""A store of a million objects: how fast it fills, lists and starts."""

import json
import signal

from runner.context import Fault, median
from runner import results
from runner.results import short, table

SAYS = "a million objects put over S3, listed, and served again after a stop and a kill (about 8 minutes)"
KEYS_TARGET, READY_TARGET = 200_000, 2.0
BUCKET, PREFIX, SIZE, CLIENTS = "million", "objects/", 1024, 64
# Objects above 16 KiB lie on the drives as shards instead of within the index: their extents have to
# be known again at a start as well.
OVERWRITTEN = 2_000
STRIPED_PREFIX, STRIPED_SIZE = "striped/", 20_000


def run(context):
    objects = min(context.options.objects, 20_000) if context.quick else context.options.objects
    striped = objects // 20
    rounds = context.options.rounds or (2 if context.quick else 5)
    server, filled = store(context, objects, striped)
    context.say("listed to the end by one client, page by page")
    lists = [list_all(context, server, objects) for _ in range(rounds)]
    starts = {"SIGTERM": [], "SIGKILL": []}
    for round_ in range(rounds):
        for how in starts:
            # Something is always in flight to disk when a server stops: overwrites, so that the number of keys stays.
            context.load("put", server.address, [server.process.pid], bucket=BUCKET, prefix=PREFIX, size=SIZE, keys=objects - striped,
                         count=OVERWRITTEN, clients=CLIENTS, seconds=600)
            stopped = server.stop(getattr(signal, how))
            ready = server.start()
            cpu = server.cpu_seconds()
            served = first_get(context, server)
            context.load("verify", server.address, [server.process.pid], bucket=BUCKET, prefix=PREFIX, size=SIZE, keys=10, clients=1)
            starts[how].append({"stopped": stopped, "ready": ready, "first_get": served, "cpu_seconds": cpu, "resident_bytes": server.resident_bytes()})
            context.say(f"round {round_ + 1} of {rounds}, after {how}: ready in {ready:.2f} s, first GET in {served * 1e3:.1f} ms more")
    context.say("listed once more, whether everything is there")
    list_all(context, server, objects)
    return report_of(objects, striped, filled, lists, starts)


def store(context, objects, striped):
    """A running server on a filled store, and what filling took."""
    kept = context.options.million_store
    home = kept / f"{objects}" if kept else context.home / "store"
    server, note = context.server(home), home / "filled.json"
    if note.exists():
        context.say(f"the store in {home} is filled already")
        server.start()
        return server, json.loads(note.read_text())
    server.start()
    pid = [server.process.pid]
    filled = {"binary": results.version(context.options.binary), "empty_resident_bytes": server.resident_bytes(), "fills": []}
    context.load("bucket", server.address, pid, bucket=BUCKET)
    for prefix, size, count in ((PREFIX, SIZE, objects - striped), (STRIPED_PREFIX, STRIPED_SIZE, striped)):
        context.say(f"{count:,} objects of {size:,} bytes by {CLIENTS} clients")
        filled["fills"].append(context.load("put", server.address, pid, bucket=BUCKET, prefix=prefix, size=size, keys=count,
                                            count=count, clients=CLIENTS, seconds=7200))
    note.write_text(json.dumps(filled))
    return server, filled


def list_all(context, server, objects):
    listed = context.load("list", server.address, [server.process.pid], bucket=BUCKET, prefix="")
    if listed["keys"] != objects:
        raise Fault(f"the listing has {listed['keys']} keys of {objects}")
    context.say(f"{listed['keys_per_second']:,.0f} keys/s")
    return listed


def first_get(context, server):
    report = context.load("get", server.address, [server.process.pid], bucket=BUCKET, prefix=PREFIX, size=SIZE, keys=1, count=1, clients=1, seconds=60)
    return report["latency_us"]["max"] / 1e6


def report_of(objects, striped, filled, lists, starts):
    fills, empty = filled["fills"], filled["empty_resident_bytes"]
    speed = median([l["keys_per_second"] for l in lists])
    ready = {how: [s["ready"] + s["first_get"] for s in all_] for how, all_ in starts.items()}
    met = {"keys_per_second": speed > KEYS_TARGET, "ready": all(t <= READY_TARGET for all_ in ready.values() for t in all_)}
    say = lambda good: "met" if good else "**missed**"
    fill_rows = [[f"PUT {f['size']:,} bytes, {f['clients']} clients", f"{f['operations']:,}", f"{f['operations_per_second']:,.0f}",
                  short(f["server_cpu_us_per_operation"]), short(f["latency_us"]["p50"] / 1e3), short(f["latency_us"]["p99"] / 1e3),
                  f"{f['server_resident_bytes_before'] >> 20} to {f['server_resident_bytes'] >> 20}"] for f in fills]
    pages = [l["page_latency_us"] for l in lists]
    cpu = median([l["server_cpu_seconds"] for l in lists])
    ratio = median([l["client_cpu_seconds"] / l["seconds"] for l in lists])
    start_rows = [[f"after {how}", len(all_), f"{median(ready[how]):.2f}", f"{max(ready[how]):.2f}", f"{median([s['cpu_seconds'] for s in all_]):.2f}", f"{median([s['stopped'] for s in all_]):.2f}",
                   max(s["resident_bytes"] for s in all_) >> 20] for how, all_ in starts.items()]
    markdown = f"""{table(["filled by real PUTs", "objects", "objects/s", "server CPU µs each", "p50 ms", "p99 ms", "server MiB"], fill_rows)}

Listing of {objects:,} keys, ListObjectsV2 by pages of 1,000, one client, {len(lists)} times: median **{speed:,.0f} keys/s** (from {min(l['keys_per_second'] for l in lists):,.0f}
to {max(l['keys_per_second'] for l in lists):,.0f}), page p50 {median([p['p50'] for p in pages]) / 1e3:.2f} ms, p99 {median([p['p99'] for p in pages]) / 1e3:.2f} ms, server CPU {cpu:.2f} s for a
whole listing ({objects / cpu:,.0f} keys for each second of one core); the client's own CPU is {ratio:.0%} of a core. Target above {KEYS_TARGET:,} keys/s: {say(met['keys_per_second'])}.

{table(["start on that store", "starts", "median s", "longest s", "CPU s", "stop took s", "MiB after it"], start_rows)}

A start is from the process's creation until `/_lakeport/health/ready` says 200 and a GET of an object was answered. Target within {READY_TARGET:.0f} s:
{say(met['ready'])}. {objects - striped:,} objects of {SIZE:,} bytes (within the index) and {striped:,} of {STRIPED_SIZE:,} (as shards on the drives), all put
over S3 by {CLIENTS} clients (of {filled['binary']}) and acknowledged one by one; {OVERWRITTEN:,} were overwritten right before every stop; an empty server has {empty >> 20} MiB. Pages of the operating system's cache are warm at a start."""
    return {"objects": objects, "striped": striped, "fills": fills, "filled_by": filled["binary"], "lists": lists, "starts": starts, "empty_resident_bytes": empty,
            "met": met, "markdown": markdown}
