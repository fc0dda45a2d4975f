"""Host names for single programs, which see them in place of the machine's DNS."""

import os
import shlex
from pathlib import Path


class Names:
    def __init__(self, home: Path) -> None:
        self.home = home
        home.mkdir()
        (home / "nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files\n")
        self.publish({})

    def publish(self, addresses: dict[str, str]) -> None:
        """Replaces all names, also for the programs that are running."""
        records = {"localhost": "127.0.0.1"} | addresses
        (self.home / "hosts").write_text("".join(f"{address} {name}\n" for name, address in records.items()))

    def wrap(self, program: str) -> str:
        """Returns a program that becomes this one, in a mount namespace with these names."""
        mounts = "".join(f"mount --bind {shlex.quote(str(self.home / name))} /etc/{name} && " for name in ("hosts", "nsswitch.conf"))
        user = [] if os.geteuid() == 0 else ["--map-root-user"]
        command = shlex.join(["unshare", "--mount", *user, "sh", "-c", f'{mounts}exec "$0" "$@"', program])
        script = self.home / f"run-{len(list(self.home.iterdir()))}"
        script.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        script.chmod(0o755)
        return str(script)
