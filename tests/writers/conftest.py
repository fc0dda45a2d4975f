"""Deletes the drives of a run that has passed."""

from harness import scratch


def pytest_configure(config):
    config.pluginmanager.register(scratch)
