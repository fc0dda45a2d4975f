"""Mirrors and copies from a distant MinIO, beside rclone. The sections are in `benches/transfer/`."""

import os
from typing import Any

from runner import peers
from runner.context import Context
from targets import sections
from targets.figures import Figure

SAYS = "`table mirror` and `cp` across 40 ms of round trip, beside rclone; fails if a target is missed (about 4 minutes)"


def run(context: Context) -> dict[str, Any] | None:
    if reason := peers.unavailable():
        context.say(f"skipped: {reason}")
        return None
    # The harness reads this when it is imported.
    os.environ["LAKEPORT_BIN"] = str(context.options.binary.resolve())
    from transfer import lab, measures

    parts = {"delta": measures.delta, "both-distant": measures.both_distant, "iceberg": measures.iceberg, "large": measures.large,
             "cp": measures.between_stores, "cp-within": measures.within_a_store}
    outcome = sections.run(context, {name: (lab.start, measure) for name, measure in parts.items()})
    outcome["failed"] |= {figure["name"]: "missed" for figure in outcome["figures"] if Figure(**figure).is_missed()}
    return outcome | {"scale": context.options.scale, "minio": peers.minio_version(), "rclone": lab.rclone_version()}
