"""Results are kept with their setting: a number without it is not a result."""

import datetime
import json
import os
import platform
import subprocess
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
FLAGS = ("avx2", "avx512f", "avx512bw", "gfni", "vaes", "sha_ni")


def load_average():
    return [round(x, 1) for x in os.getloadavg()]


def git(*args):
    done = subprocess.run(["git", "-C", str(REPOSITORY), *args], stdout=subprocess.PIPE, text=True)
    return done.stdout.strip()


def version(binary):
    """What the binary says of itself, and a file STAMP beside it."""
    says = subprocess.run([binary, "--version"], stdout=subprocess.PIPE, text=True).stdout.strip()
    stamp = binary.parent / "STAMP"
    return says + (f" ({stamp.read_text().strip()})" if stamp.exists() else "")


def setting(options):
    cpu = Path("/proc/cpuinfo").read_text()
    field = lambda name: next((l.split(":", 1)[1].strip() for l in cpu.splitlines() if l.startswith(name)), "")
    memory = next(l for l in Path("/proc/meminfo").read_text().splitlines() if l.startswith("MemTotal"))
    work = options.work or Path("/tmp")
    kind = subprocess.run(["stat", "-f", "-c", "%T", str(work)], stdout=subprocess.PIPE, text=True).stdout.strip()
    return {
        "taken": datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds"),
        "commit": git("rev-parse", "--short=12", "HEAD"),
        "uncommitted_files": len(git("status", "--porcelain", "--", "crates").splitlines()),
        "binary": version(options.binary),
        "cpu": field("model name"),
        "cpu_family_model_stepping": "/".join(field(n) for n in ("cpu family", "model\t", "stepping")),
        "cpu_flags": [f for f in FLAGS if f in field("flags").split()],
        "cores": os.cpu_count(),
        "virtual": "hypervisor" in field("flags").split(),
        "memory_gib": round(int(memory.split()[1]) / 2**20, 1),
        "kernel": platform.release(),
        "file_system": kind,
        "build": "release profile, no target-cpu; kernels are chosen at start",
        "quick": options.quick,
        "nice": os.nice(0),
        "load_average_after": load_average(),
    }


def keep(options, name, outcome):
    """Writes NAME.json and NAME.md, and gives the path of the latter."""
    date = outcome["setting"]["taken"][:10]
    label = f"-{options.label}" if options.label else ""
    path = options.results / f"{date}-{name}{label}"
    options.results.mkdir(parents=True, exist_ok=True)
    table = outcome.pop("markdown")
    path.with_suffix(".json").write_text(json.dumps(outcome, indent=1) + "\n")
    s = outcome["setting"]
    quick = " **A quick run: not for keeping.**" if s["quick"] else ""
    text = f"""# {name}, {date}{quick}

{table.strip()}

Setting: {s['cpu']} ({'virtual, ' if s['virtual'] else ''}{s['cores']} cores, {' '.join(s['cpu_flags'])}), {s['memory_gib']} GiB, Linux {s['kernel']},
{s['file_system']}; commit {s['commit']}{f" with {s['uncommitted_files']} changed files" if s['uncommitted_files'] else ''}; {s['binary']}; {s['build']}.
Load average {s['load_average_before'][0]} before and {s['load_average_after'][0]} after, on {s['cores']} cores; taken in {s['seconds_taken']} s.
Raw figures of every round are in the JSON file beside this one.
"""
    path.with_suffix(".md").write_text(text)
    return path.with_suffix(".md")


def table(head, rows):
    """A Markdown table; the first column is text, the others are numbers."""
    lines = [head, ["---"] + ["--:"] * (len(head) - 1), *rows]
    return "\n".join("| " + " | ".join(map(str, line)) + " |" for line in lines)


def short(x, digits=3):
    """A number with as many digits as say something."""
    if not x:
        return ""
    if abs(x) >= 10 ** (digits - 1):
        return f"{x:,.0f}"
    return f"{x:.{digits}g}"
