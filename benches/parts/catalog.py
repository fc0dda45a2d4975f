"""The Iceberg catalog: commits, loads, lists, shared tables, compaction. One section each, in `benches/catalog/`."""

import contextlib
import subprocess
import sys

from catalog import commits, compaction, share, tables
from runner.context import Fault

SAYS = "commits, loads and lists of the Iceberg catalog, a shared and a compacted table (about 12 minutes)"
SECTIONS = {"commits": commits, "tables": tables, "share": share, "compaction": compaction}
# These write Iceberg tables by PyIceberg.
WITH_PYTHON = ("share", "compaction")


def run(context):
    wanted = context.options.sections.split(",") if context.options.sections else list(SECTIONS)
    if unknown := set(wanted) - set(SECTIONS):
        raise Fault(f"no such section: {', '.join(sorted(unknown))}; there are {', '.join(SECTIONS)}")
    has_python = not subprocess.run([sys.executable, "-c", "import boto3, pyarrow, pyiceberg"], stderr=subprocess.DEVNULL).returncode
    outcome, texts = {"sections": {}, "failed": {}}, []
    for name in wanted:
        if name in WITH_PYTHON and not has_python:
            context.say(f"{name} is skipped: boto3, pyarrow and pyiceberg are not there (`make venv`, and its Python)")
            continue
        context.say(f"-- {name}: {SECTIONS[name].__doc__.splitlines()[0]}")
        try:
            result = SECTIONS[name].run(context)
        except Exception as fault:
            if len(wanted) == 1:
                raise
            # What the other sections measure is worth keeping.
            context.say(f"{name} failed: {fault!r}")
            context.show_log()
            outcome["failed"][name] = repr(fault)
            texts.append(f"**{name}: failed.**")
            end_servers(context)
            continue
        texts.append(result.pop("markdown"))
        outcome["sections"][name] = result
    if not texts:
        return None
    return outcome | {"markdown": "\n\n".join(texts)}


def end_servers(context):
    """A server that a failed section left behind would take its part of the machine from the next."""
    for one in reversed(context.stack):
        with contextlib.suppress(Fault):
            one.stop()
