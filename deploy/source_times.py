"""Lets several checkouts share one Cargo target folder: source_times.py CHECKOUT TARGET_FOLDER.

Cargo decides by modification times what to rebuild. So a fresh clone rebuilds every crate, and an older checkout reuses
what was built from other sources. This records the hash and time of each source file in the target folder. After a
switch to another checkout, or to a new clone at the same path, it gives each unchanged file its recorded time, and
each changed file the current time.
"""

import hashlib
import json
import os
import sys
from pathlib import Path

# What the compiler reads: the help texts of the metrics come from the manual.
SOURCES = (
    "crates", "tools", "benches/erasure", "benches/load", "docs", "clippy.toml", "Cargo.toml", "Cargo.lock", "benches/Cargo.toml",
)


def source_files(checkout: Path) -> list[Path]:
    roots = [checkout / name for name in SOURCES]
    return [path for root in roots for path in (root, *root.rglob("*")) if path.is_file()]


def was_edited(path: Path, recorded_ns: int) -> bool:
    """Whether a file changed after it was recorded. Cargo may have built it without make."""
    return path.exists() and path.stat().st_mtime_ns != recorded_ns


def cloned_at(checkout: Path) -> int:
    """Tells a new clone from the one that had its path, by the change time of a file that is not edited."""
    return (checkout / "LICENSE").stat().st_ctime_ns


def align(checkout: Path, target: Path) -> None:
    record = target / "source-times.json"
    previous = json.loads(record.read_text()) if record.exists() else {}
    other = Path(previous.get("checkout", checkout))
    is_new_clone = other == checkout and previous.get("cloned_at") not in (None, cloned_at(checkout))
    files = {}
    for path in source_files(checkout):
        name, digest = str(path.relative_to(checkout)), hashlib.sha256(path.read_bytes()).hexdigest()
        if other != checkout or is_new_clone:
            old_digest, old_ns = previous["files"].get(name, (None, 0))
            if digest == old_digest and (is_new_clone or not was_edited(other / name, old_ns)):
                os.utime(path, ns=(old_ns, old_ns))
            else:
                os.utime(path)
        files[name] = (digest, path.stat().st_mtime_ns)
    target.mkdir(parents=True, exist_ok=True)
    temporary = record.with_suffix(f".{os.getpid()}")
    temporary.write_text(json.dumps({"checkout": str(checkout), "cloned_at": cloned_at(checkout), "files": files}))
    temporary.replace(record)


if __name__ == "__main__":
    align(Path(sys.argv[1]).resolve(), Path(sys.argv[2]))
