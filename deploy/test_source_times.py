"""A checkout reuses a build only for files with the content that was built."""

import os
import shutil

from source_times import align, cloned_at

BUILT_NS = 1_000_000_000


def checkout(root, **files):
    (root / "crates").mkdir(parents=True)
    (root / "LICENSE").touch()
    for name, text in files.items():
        (root / "crates" / name).write_text(text)
    return root


def backdate(root):
    for path in (root / "crates").iterdir():
        os.utime(path, ns=(BUILT_NS, BUILT_NS))
    return root


def reused(root):
    return sorted(path.name for path in (root / "crates").iterdir() if path.stat().st_mtime_ns == BUILT_NS)


def test_a_fresh_clone_keeps_the_times_of_unchanged_files(tmp_path):
    first = backdate(checkout(tmp_path / "first", same="1", changed="1", edited="1"))
    align(first, tmp_path / "target")
    (first / "crates/edited").write_text("built without make")
    clone = checkout(tmp_path / "clone", same="1", changed="2", edited="1", new="1")
    align(clone, tmp_path / "target")
    assert reused(clone) == ["same"]


def test_an_older_checkout_rebuilds_what_differs(tmp_path):
    older = backdate(checkout(tmp_path / "older", same="1", changed="1"))
    align(older, tmp_path / "target")
    align(checkout(tmp_path / "newer", same="1", changed="2"), tmp_path / "target")
    align(older, tmp_path / "target")
    assert reused(older) == ["same"]


def test_a_new_clone_at_the_same_path_keeps_the_times_of_unchanged_files(tmp_path):
    first = backdate(checkout(tmp_path / "clone", same="1", changed="1"))
    align(first, tmp_path / "target")
    first_cloned_at = cloned_at(first)
    shutil.rmtree(first)
    clone = checkout(tmp_path / "clone", same="1", changed="2")
    # File times advance in ticks of a few milliseconds.
    while cloned_at(clone) == first_cloned_at:
        (clone / "LICENSE").touch()
    align(clone, tmp_path / "target")
    assert reused(clone) == ["same"]


def test_an_edit_that_was_undone_is_rebuilt(tmp_path):
    root = backdate(checkout(tmp_path / "clone", same="1", edited="1"))
    align(root, tmp_path / "target")
    for text in "built without make", "1":
        (root / "crates/edited").write_text(text)
    align(root, tmp_path / "target")
    assert reused(root) == ["same"]
