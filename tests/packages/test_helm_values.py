"""Values that the chart refuses."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest

CHART = Path(__file__).parents[2] / "deploy/helm/lakeport"


@pytest.mark.skipif(not shutil.which("helm"), reason="needs Helm")
@pytest.mark.parametrize("public", [
    {}, {"service": {"type": "LoadBalancer"}}, {"ingress": {"host": "share.example.com", "tlsSecret": "share"}}])
def test_a_public_listener_needs_tls_or_trusted_proxies(public):
    def render(own=None, **others):
        values = {"existingSecret": "root", "public": {"enabled": True} | public | (own or {})} | others
        command = ["helm", "template", "lake", CHART, "--values", "-"]
        return subprocess.run(command, input=json.dumps(values), capture_output=True, text=True)

    def proxies(**source):
        return render(extraEnv=[{"name": "LAKEPORT_TRUSTED_PROXIES"} | source])

    for refused in render(), proxies(value=""), render(extraEnv=[{"name": "OTHER", "value": "a"}]):
        assert refused.returncode and "Set public.tlsSecret" in refused.stderr
    for done in (render({"tlsSecret": "tls"}), render(tls={"existingSecret": "tls"}), proxies(value="10.42.7.0/24"),
                 proxies(valueFrom={"configMapKeyRef": {"name": "network", "key": "proxies"}})):
        assert "--public-address=:9443" in done.stdout, done.stderr
