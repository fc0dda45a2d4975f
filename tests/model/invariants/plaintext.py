"""No file of any site holds a marker that was written with encryption."""

import errno
import os
from collections.abc import Iterator
from pathlib import Path

from ..markers import search
from ..world import World


def contents(path: str) -> Iterator[bytes]:
    """The parts of a file that are not holes."""
    if Path(path).is_socket():
        return
    with open(path, "rb", buffering=0) as file:
        end = 0
        try:
            while True:
                start = file.seek(end, os.SEEK_DATA)
                end = file.seek(start, os.SEEK_HOLE)
                yield os.pread(file.fileno(), end - start, start)
        except OSError as error:
            if error.errno != errno.ENXIO:
                raise


def files_below(folder: Path) -> Iterator[str]:
    return (os.path.join(parent, name) for parent, _, names in os.walk(folder) for name in names)


class Plaintext:
    def __init__(self, world: World) -> None:
        self.world = world
        self.searched: dict[str, tuple[int, int]] = {}
        self.seen: set[str] = set()

    def check(self) -> None:
        world = self.world
        if world.encryptions == [None]:
            return
        for server in world.sites:
            for path in str(server.log_file), *files_below(server.drives[0]):
                self.search("plaintext-on-drive", path)
            for path in *files_below(server.temporary), *files_below(server.kept):
                self.search("plaintext-temporary-file", path)

    def search(self, kind: str, path: str) -> None:
        world = self.world
        try:
            status = os.stat(path)
            if self.searched.get(path) == (status.st_size, status.st_mtime_ns):
                return
            self.searched[path] = status.st_size, status.st_mtime_ns
            found = {marker for part in contents(path) for marker in search(part)} & world.origins.keys()
        except FileNotFoundError:
            return
        # Finding the other markers shows that the search works.
        world.counts["unencrypted markers found on the drive"] += len(found - self.seen)
        self.seen |= found
        if exposed := {marker for marker in found if world.origins[marker].encryption}:
            world.report(kind, f"{os.path.relpath(path, world.sites[0].home)} has {world.explain(exposed)}")
