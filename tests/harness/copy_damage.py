"""Damages the local copies of shared files while their server runs."""

import os
import random
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

KINDS = ("delete", "truncate", "flip", "zero", "outdate")
HEADER_BYTES, BLOCK_BYTES = 4096, 65_536
REMEMBERED_MAX = 32


def copies_on(drives: Iterable[Path]) -> list[Path]:
    found: list[Path] = []
    for drive in drives:
        with suppress(OSError):
            found += sorted((drive / "lakeport/local-copies").iterdir())
    return found


class CopyDamage:
    def __init__(self, chance: random.Random) -> None:
        self.chance = chance
        self.earlier: dict[Path, bytes] = {}

    def remember(self, copies: list[Path]) -> None:
        """Saves copies, which `outdate` puts back later."""
        for copy in copies:
            with suppress(OSError):
                self.earlier[copy] = copy.read_bytes()
        self.earlier = dict(list(self.earlier.items())[-REMEMBERED_MAX:])

    def apply(self, kind: str, copies: list[Path]) -> int:
        """Returns how many were damaged. The server may have removed one meanwhile, and a drive may have failed."""
        n_damaged = 0
        for copy in copies:
            with suppress(OSError):
                if (size := copy.stat().st_size) > HEADER_BYTES:
                    n_damaged += self.damage(kind, copy, size)
        return n_damaged

    def damage(self, kind: str, copy: Path, size: int) -> bool:
        if kind == "delete":
            copy.unlink()
        elif kind == "truncate":
            os.truncate(copy, self.chance.randrange(size))
        elif kind == "outdate":
            return self.outdate(copy, size)
        else:
            with open(copy, "r+b", 0) as file:
                at = self.chance.randrange(HEADER_BYTES, size)
                old = os.pread(file.fileno(), 1 if kind == "flip" else BLOCK_BYTES, at)
                os.pwrite(file.fileno(), bytes(byte ^ 1 for byte in old) if kind == "flip" else bytes(len(old)), at)
        return True

    def outdate(self, copy: Path, size: int) -> bool:
        """Gives a copy the data and the checksums of an earlier one, if possible of the same size, and restores that one too."""
        others = [path for path in self.earlier if path.name != copy.name]
        if not others:
            return False
        other = self.chance.choice([path for path in others if len(self.earlier[path]) == size] or others)
        with open(copy, "r+b") as file:
            file.write(self.earlier[other][:size])
        if not other.exists():
            other.write_bytes(self.earlier[other])
        return True
