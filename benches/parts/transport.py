"""What a stream of shards between two nodes costs beside a plain TCP stream."""

import re

from runner.context import Fault, median
from runner.results import table
from parts.metadata import example

SAYS = "a stream between nodes beside plain TCP and the cipher alone (about a minute)"
LINE = re.compile(r"^(plain TCP|framed writes|framed reads|cipher alone)\s+([\d.]+) GB/s\s+cpu\s+([\d.]+) s/GB", re.M)


def run(context):
    gigabytes, rounds = (1, 1) if context.quick else (4, context.options.rounds or 5)
    seen = {}
    for what, speed, cpu in LINE.findall(example(context, "streams", gigabytes, rounds)):
        seen.setdefault(what, []).append((float(speed), float(cpu)))
    if len(seen) != 4:
        raise Fault("the example prints another form than is expected here")
    middle = {what: [median(column) for column in zip(*samples)] for what, samples in seen.items()}
    more = median([nodes[1] - plain[1] for nodes, plain in zip(seen["framed writes"], seen["plain TCP"])])
    rows = [[what, f"{speed:.2f}", f"{cpu:.2f}"] for what, (speed, cpu) in middle.items()]
    markdown = f"""{table(["two streams of 1 MiB pieces", "GB/s", "core seconds per GB"], rows)}

Both ends are on this machine, and the processor time is that of both. A stream between nodes is frames over TLS 1.3; it costs **{more:.2f} core seconds per GB** more
than a plain one, sender and receiver together, of which the cipher takes {middle["cipher alone"][1]:.2f}. Medians of {rounds} rounds."""
    return {"gigabytes": gigabytes, "rounds": seen, "columns": ["gigabytes_per_second", "core_seconds_per_gigabyte"], "markdown": markdown}
