"""Reed-Solomon on one core beside ISA-L, reed-solomon-simd and memcpy."""

import os

from runner.results import table

SAYS = "encode and decode on one core, beside ISA-L, reed-solomon-simd and memcpy (about 1 minute)"
TARGET = 0.95


def run(context):
    rounds = context.options.rounds or (3 if context.quick else 9)
    report = context.tool("bench-erasure", "--rounds", rounds, "--window-ms", 5 if context.quick else 20)
    head = ["GB/s of data", "lakeport", "isa-l", "reed-solomon-simd", "memcpy", "gfni256", "avx2", "scalar", "lakeport / isa-l"]
    rows, below = [], []
    for case in report["cases"]:
        of = {c["name"].removeprefix("lakeport-"): c for c in case["contenders"]}
        chosen = case["contenders"][0]
        speed = lambda name: f"{of[name]['gb_per_second']:.1f}" if name in of else ""
        ratio = of["isa-l"]["lakeport_over_this"] if "isa-l" in of else None
        if ratio is not None and ratio < TARGET:
            below.append(case["name"])
        rows.append([case["name"], f"**{chosen['gb_per_second']:.1f}**", *map(speed, head[2:-1]), f"{ratio:.2f}" if ratio else ""])
    report["target"] = {"lakeport_over_isal": TARGET, "below": below, "met": report["isal"] is not None and not below}
    if report["isal"] is None:
        verdict = "ISA-L was not there (`ISAL_DIR`): no comparison with it."
    else:
        verdict = f"Target, at least {TARGET} of ISA-L ({report['isal']}): " + (
            "met in every case." if not below else f"missed in {', '.join(below)}.")
    report["environment"] = {k: v for k, v in os.environ.items() if k in ("ISAL_VERSION", "LAKEPORT_EC_KERNEL")}
    report["markdown"] = f"""{verdict}

{table(head, rows)}

Medians of {rounds} interleaved rounds of {report['window_ms']} ms, on the thread's own processor clock, tied to one core; the ratio is the median of
the ratios within a round. All work on the same 4 KiB aligned cells, hot in whatever cache they fit. `lakeport` is the kernel that the store chooses here
({report['kernel']}). `update` is a stripe that comes in cell by cell, as in a PUT; `decode-n` rebuilds n lost data cells. Lakeport and ISA-L use the same
coefficients and gave the same bytes in every case; ISA-L's tables were made before the clock ran."""
    return report
