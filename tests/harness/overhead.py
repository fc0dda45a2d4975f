"""The pytest plugin of `make test` that saves CPU time which tests nothing."""

import os
from pathlib import Path
from tempfile import TemporaryDirectory

import certifi
import pytest


def trust_one_certificate(folder: Path) -> None:
    """The CLI parses all trusted certificates at each call, and deltalake for each client. Tests of TLS name their own CA."""
    folder.mkdir()
    (folder / "one.pem").write_text("".join(certifi.contents().partition("-----END CERTIFICATE-----\n")[:2]))
    os.environ |= {"SSL_CERT_FILE": str(folder / "one.pem"), "SSL_CERT_DIR": str(folder)}


def pytest_configure(config: pytest.Config) -> None:
    folder = TemporaryDirectory(prefix="lakeport-certificates-")
    config.add_cleanup(folder.cleanup)
    trust_one_certificate(Path(folder.name, "trusted"))
