"""No file and no recipient takes a node down: four nodes under a memory limit, behind their public listeners and HAProxy."""

import os
from functools import partial
from typing import Any

from runner import results
from runner.context import Context
from targets import sections
from targets.figures import Figure

SAYS = "hostile files, greedy recipients, and a filter's CPU time beside --old-binary; fails if a target is missed (as root)"


def run(context: Context) -> dict[str, Any] | None:
    if not (context.options.old_binary or context.options.sections):
        context.say("skipped: it needs --old-binary or --sections")
        return None
    # The harness reads this when it is imported.
    os.environ["LAKEPORT_BIN"] = str(context.options.binary.resolve())
    from isolation import files, filter_cpu, neighbours, site

    measures = {"files": files.kinds, "damage": files.damage, "neighbours": neighbours.measure, "filter-cpu": filter_cpu.measure}
    # Each section gets new nodes.
    starts: dict[str, sections.Section] = {
        name: (partial(site.site, binary=context.options.binary), measure) for name, measure in measures.items()}
    outcome = sections.run(context, starts)
    outcome["failed"] |= {figure["name"]: "missed" for figure in outcome["figures"] if Figure(**figure).is_missed()}
    return outcome | ({"old": results.version(context.options.old_binary)} if context.options.old_binary else {})
