import sys
from pathlib import Path

from harness import programs, scratch

# For minio_server.
sys.path.append(str(Path(__file__).parents[1] / "clients"))


def pytest_configure(config):
    config.pluginmanager.register(programs)
    config.pluginmanager.register(scratch)
