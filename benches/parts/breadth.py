"""Sharing is fast off its main path too: each request beside a baseline. The sections are in `benches/breadth/`."""

import os
from functools import partial
from typing import Any

from runner.context import Context
from targets import sections
from targets.figures import Figure

SAYS = "the balancer, versions, generated metadata, restrictions, imports and the catalog, beside baselines; fails if a target is missed"


def run(context: Context) -> dict[str, Any]:
    # The harness reads this when it is imported.
    os.environ["LAKEPORT_BIN"] = str(context.options.binary.resolve())
    from breadth import catalog, download, files, imports, manifests, recipients, site, upserts, versions, wide

    measures = {"published": versions.published, "iceberg-load": manifests.load, "stored-metadata": manifests.stored,
                "upserts": upserts.measure, "restricted": files.restricted, "import": imports.measure, "history": versions.history,
                "hints": versions.hints, "files": files.many, "vectors": files.vectors, "manifests": manifests.many, "wide": wide.measure,
                "catalog": catalog.measure, "recipients": recipients.measure}
    # Each section gets a new node.
    starts: dict[str, sections.Section] = {name: (partial(site.site), measure) for name, measure in measures.items()}
    outcome = sections.run(context, {"balancer": (download.start, download.measure)} | starts)
    outcome["failed"] |= {figure["name"]: "missed" for figure in outcome["figures"] if Figure(**figure).is_missed()}
    return outcome | {"scale": context.options.scale}
