"""What the tests of recipients share: a real OpenID Connect provider, and a recipient's view of a profile."""

import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import requests

from harness.programs import CLIENTS, missing

OIDC = CLIENTS / "oidc"


@contextmanager
def oidc_provider(*clients: str) -> Iterator[str]:
    """Starts node-oidc-provider with these clients, and yields its issuer."""
    node = shutil.which("node")
    if not node or not (OIDC / "node_modules/oidc-provider").is_dir():
        missing("Node.js and oidc-provider")
    command = [str(node), str(Path(__file__).with_name("oidc_provider.mjs")), str(OIDC), *clients]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout
            issuer = next((line.split()[1] for line in process.stdout if line.startswith("issuer ")), None)
            assert issuer, "the provider did not start"
            yield issuer
        finally:
            process.kill()


def federated(template: dict[str, Any], issuer: str, client: str, scope: str = "sharing") -> dict[str, Any]:
    """The profile that a recipient makes of the template, with a client of its own provider."""
    return template | {"tokenEndpoint": f"{issuer}/token", "clientId": client, "clientSecret": f"{client}-secret", "scope": scope}


def exchange(profile: dict[str, Any]) -> requests.Response:
    """The client credentials grant of a version 2 profile."""
    form = {"grant_type": "client_credentials", "scope": profile.get("scope")}
    return requests.post(profile["tokenEndpoint"], form, auth=(profile["clientId"], profile["clientSecret"]), timeout=60)


def bearer(profile: dict[str, Any]) -> str:
    """What a client with this profile sends as its bearer token."""
    return str(profile.get("bearerToken") or exchange(profile).json()["access_token"])


def call(url: str, token: str, method: str = "GET", **options: Any) -> requests.Response:
    """A request with a bearer token."""
    headers = {"Authorization": f"Bearer {token}"} | options.pop("headers", {})
    return requests.request(method, url, headers=headers, timeout=60, **options)


def file_url(endpoint: str, token: str, share: str, table: str = "t") -> str:
    """The URL of a data file of a table in the schema `s`."""
    response = call(f"{endpoint}/shares/{share}/schemas/s/tables/{table}/query", token, "POST", json={})
    assert response.status_code == 200, response.text
    return str(next(line["file"]["url"] for line in map(json.loads, response.text.splitlines()) if "file" in line))


def saved(profile: dict[str, Any], folder: Path) -> Path:
    """Writes a profile to a new file."""
    path = folder / f"{len(list(folder.glob('*.share')))}.share"
    path.write_text(json.dumps(profile))
    return path
