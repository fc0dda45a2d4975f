"""docs/tutorial as its readers have it: every block of it is pasted in an empty folder, one after the other, and what it shows
must come. Only the port is another one."""

import os
import re
import subprocess
import sys
import sysconfig
import urllib.request
from pathlib import Path

import pytest

from conftest import BINARY
from harness.store import READY_WITHIN_S, free_port, wait_for

pytestmark = pytest.mark.ci

TUTORIAL = Path(__file__).parents[3] / "docs/tutorial/README.md"
# DuckDB draws it while a question takes long, as on a busy machine.
PROGRESS = re.compile(r"(?:\n *\d+% ▕.*)+\n")
PINNED = (Path(__file__).parents[2] / "requirements.txt").read_text().split()


def blocks():
    """Language and content of each, with the number of its line."""
    text = TUTORIAL.read_text()
    for found in re.finditer(r"^```(\w+)\n(.*?)^```$", text, re.MULTILINE | re.DOTALL):
        yield text.count("\n", 0, found.start()) + 1, *found.groups()


class Reader:
    """Somebody with two terminals: one for the server, one for everything else."""

    def __init__(self, home):
        self.home, self.port, self.server = home, free_port(), None
        commands = home / "bin"
        commands.mkdir()
        (commands / "lakeport").symlink_to(Path(BINARY).resolve())
        # Nothing that this machine knows already: aliases, extensions, cloud settings.
        known = ("AWS_", "LAKEPORT_", "MC_", "XDG_")
        self.env = {name: value for name, value in os.environ.items() if not name.startswith(known)}
        self.env |= {"HOME": str(home), "PATH": f"{commands}:{Path(sys.executable).parent}:{os.environ['PATH']}"}
        # Root's record of its stores is outside HOME, and would outlive a temporary folder whose name is used again.
        self.env["XDG_STATE_HOME"] = str(home / "state")
        # pip installs into this folder instead of the tests' environment, and builds with the backend that is pinned there.
        (home / "lakeport").symlink_to(TUTORIAL.parents[2])
        packages = sysconfig.get_path("purelib", vars={"base": str(home / "packages")})
        self.env |= {"PIP_PREFIX": str(home / "packages"), "PIP_NO_BUILD_ISOLATION": "0", "PYTHONPATH": packages}
        self.folder = home / "folder"
        self.folder.mkdir()

    def paste(self, language, text):
        text = text.replace("localhost:9000", f"localhost:{self.port}")
        if text.startswith("lakeport server"):
            return self.serve(text)
        # What would be installed is there, or the versions of the tutorial are not those that are tested.
        assert set(re.findall(r"\S+==\S+", text)) <= {name.replace("_", "-") for name in PINNED}, text
        command = [sys.executable, "-c", text] if language == "python" else ["bash", "-eu", "-o", "pipefail", "-c", text]
        done = subprocess.run(command, cwd=self.folder, env=self.env, stdin=subprocess.DEVNULL, capture_output=True, text=True,
                              timeout=120)
        assert done.returncode == 0, f"{text}\n{done.stdout}\n{done.stderr}"
        return PROGRESS.sub("", done.stdout)

    def serve(self, text):
        place = f"--address 127.0.0.1:{self.port} --console-address 127.0.0.1:{free_port()}"
        with open(self.home / "server.log", "wb") as log:
            self.server = subprocess.Popen(["bash", "-c", f"exec {text.strip()} {place}"], cwd=self.folder, env=self.env,
                                           stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        wait_for(self.is_ready, "the server is ready", READY_WITHIN_S)
        return ""

    def is_ready(self):
        assert self.server.poll() is None, (self.home / "server.log").read_text()
        try:
            return urllib.request.urlopen(f"http://localhost:{self.port}/_lakeport/health/ready", timeout=1).status == 200
        except OSError:
            return False


@pytest.fixture
def reader(tmp_path):
    reader = Reader(tmp_path)
    yield reader
    if reader.server:
        reader.server.kill()
        reader.server.wait()


def test_every_step(reader):
    shown = n_blocks = 0
    for line, language, text in blocks():
        if language == "text":
            assert said == text, f"{TUTORIAL.name}:{line}"
            shown += 1
        else:
            said = reader.paste(language, text)
        n_blocks += 1
    assert (n_blocks, shown) > (10, 1)
