"""The version and commit, wherever they are reported."""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]


@pytest.mark.ci
def test_the_binary_the_server_and_the_deployment_files_agree(own_store):
    store = own_store(n_drives=1)
    version, commit = re.fullmatch(r"lakeport (\S+) \(([0-9a-f]{8}|unknown)\)\n", store.cli("--version").stdout).groups()
    [info] = store.cli_json("admin", "info", "it")
    assert info["version"] == version != "0.1.0"
    assert {(node["version"], node["commit"]) for node in info["nodes"]} == {(version, commit)}
    assert f"ok, version {version} ({commit})" in store.cli("admin", "info", "it").stdout
    [labels] = re.findall(r"^lakeport_build_info\{(.*)\} 1", store.get("/_lakeport/metrics")[1], re.MULTILINE)
    assert {f'version="{version}"', f'commit="{commit}"'} <= set(labels.split(","))
    for file, text in {
        "CHANGELOG.md": f"## {version}",
        "deploy/ansible/inventory.yml": f"lakeport_{version}_",
        "deploy/container/Containerfile": f"image.version={version} ",
        "deploy/helm/lakeport/Chart.yaml": f'appVersion: "{version}"',
    }.items():
        assert text in (ROOT / file).read_text(), file
