"""Runs the sections of a part, so that a failure costs only its own figures."""

import contextlib
import dataclasses
import time
import traceback
from collections.abc import Callable, Iterator
from typing import Any

from runner.context import Context, Fault

from targets.figures import Figure, Report, markdown

# What starts its servers, and what measures them. Consecutive sections with the same start share the servers.
Section = tuple[Callable[[Context], Any], Callable[[Context, Any], Iterator[Figure]]]


def run(context: Context, sections: dict[str, Section]) -> Report:
    wanted = context.options.sections.split(",") if context.options.sections else sections
    if unknown := set(wanted) - set(sections):
        raise Fault(f"no such section: {', '.join(sorted(unknown))}; there are {', '.join(sections)}")
    figures, failed, started, servers = [], {}, None, None
    with contextlib.ExitStack() as stack:
        for name in (name for name in sections if name in wanted):
            (start, measure), began = sections[name], time.monotonic()
            try:
                if start is not started:
                    stack.close()
                    servers, started = stack.enter_context(start(context)), start
                for figure in measure(context, servers):
                    figures.append(dataclasses.replace(figure, name=f"{name}: {figure.name}"))
                    context.say(" | ".join(figures[-1].cells()))
            except KeyboardInterrupt:
                failed[name] = "interrupted"
                break
            except Exception as error:
                traceback.print_exc()
                failed[name], started = repr(error), None
            context.say(f"{name} took {time.monotonic() - began:.0f} s")
    texts = [markdown(figures), *(f"**{name} failed:** {error}" for name, error in failed.items())]
    return {"figures": [dataclasses.asdict(figure) for figure in figures], "failed": failed, "overrides": context.options.set,
            "markdown": "\n\n".join(texts)}
