"""The command line as a user types it: the forms of AIStor's `mc table share`."""

import json
import re
import subprocess

import pyarrow as pa
import pytest
from deltalake import write_deltalake


@pytest.fixture
def table(bucket, storage_options):
    write_deltalake(f"s3://{bucket}/tpch/orders", pa.table({"a": [1]}), storage_options=storage_options)
    return f"orders:delta:{bucket}:tpch/orders"


@pytest.mark.ci
def test_life_of_a_share(cli, table, bucket):
    cli("table", "share", "create", "it/life", "tpch", table, "--description", "d")
    try:
        info = cli("table", "share", "info", "it/life")
        for line in ("Share: life", "tpch (1 tables)", "orders [Delta]", f"Bucket: {bucket}", "Location: tpch/orders"):
            assert line in info, info
        assert re.search(r"ID: [0-9a-f]{8}-[0-9a-f]{4}", info) and re.search(r"Created: \d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ", info)
        made = cli("table", "share", "token", "create", "it/life", "--expires", "30d", "--description", "test token")
        assert "Token created successfully for share 'life'." in made
        assert re.search(r"Token: dapi[0-9a-f]{64}\b", made) and "It won't be shown again." in made
        assert '"shareCredentialsVersion": 1' in made and "Description: test token" in made
        tokens = cli.json("table", "share", "token", "list", "it/life")
        text = json.dumps(tokens)
        assert "test token" in text and not re.search(r"dapi[0-9a-f]{64}", text)
        assert any("life" in json.dumps(line) for line in cli.json("table", "share", "list", "it"))
        cli("table", "share", "update", "it/life", "--add", f"more:copy:delta:{bucket}:tpch/orders/")
        cli("table", "share", "update", "it/life", "--remove", "tpch/orders")
        info = cli("table", "share", "info", "it/life")
        assert "copy [Delta]" in info and "orders [Delta]" not in info
        cli("table", "share", "update", "it/life", "--description", "")
    finally:
        cli("table", "share", "remove", "it/life")
    assert cli.run("table", "share", "info", "it/life").returncode == 5


@pytest.mark.ci
def test_errors_name_the_remedy(cli, table, bucket):
    for args, status in [
        (("table", "share", "create", "it/x", "s", "no-spec"), 2),
        (("table", "share", "create", "it/x", "s", f"t:delta:{bucket}:no/such/table"), None),
        (("table", "share", "info", "it/absent"), 5),
        (("table", "share", "info", "nowhere/x"), None),
        (("table", "share", "token", "create", "it/absent"), 5),
    ]:
        done = cli.run(*args)
        assert done.returncode != 0 and done.stderr.strip(), args
        assert status is None or done.returncode == status, (args, done.returncode, done.stderr)
        line = json.loads(cli.run(*args, "--json").stdout.splitlines()[-1])
        assert line["status"] == "error" and line["error"]["message"]
        assert line["error"]["remedy"] and line["error"]["remedy"] in done.stderr, (args, line)


@pytest.mark.ci
def test_profile_pipes(cli, table):
    cli("table", "share", "create", "it/pipe", "s", table)
    try:
        made = cli.json("table", "share", "token", "create", "it/pipe")[0]
        assert made["status"] == "success" and made["tokenId"]
        assert made["profile"]["bearerToken"].startswith("dapi") and made["profile"]["endpoint"]
        assert set(cli.json("table", "share", "token", "create", "it/pipe", "--expires", "90d")[0]["profile"]) == {
            "shareCredentialsVersion", "endpoint", "bearerToken", "expirationTime", "icebergEndpoint"}
        # What scripts for `mc` set, instead of --json.
        by_environment = cli("table", "share", "token", "create", "it/pipe", env={"MC_JSON": "true"})
        assert json.loads(by_environment)["profile"]["bearerToken"]
    finally:
        cli("table", "share", "remove", "it/pipe")


@pytest.mark.ci
def test_help_and_completion(cli):
    assert "share" in cli("table", "--help") and "lakeport" in cli("completion", "bash")


UUID = r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"


def normal(text):
    """What differs from run to run, by its form."""
    text = re.sub(r"dapi[0-9a-f]{64}", "TOKEN", text)
    text = re.sub(rf"\b{UUID}\b", "UUID", text)
    text = re.sub(r"\b\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z", "UTC", text)
    return re.sub(r"\b\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d[+-]\d\d:\d\d", "LOCAL", text)


@pytest.mark.ci
def test_what_info_prints_line_by_line(cli, table, bucket):
    """Scripts and eyes know the form of `mc table share info`."""
    cli("table", "share", "create", "it/test", "tpch", table)
    try:
        cli("table", "share", "update", "it/test", "--add", f"HR:employees:delta:{bucket}:tpch/orders/")
        cli("table", "share", "update", "it/test", "--add", f"HR:managers:delta:{bucket}:tpch/orders/")
        assert normal(cli("table", "share", "info", "it/test")) == f"""\
Share: test
ID: UUID
Created: UTC
Updated: UTC
Schemas:
├─ HR (2 tables)
│  ├─ employees [Delta]
│  │  Bucket: {bucket}
│  │  Location: tpch/orders
│  └─ managers [Delta]
│     Bucket: {bucket}
│     Location: tpch/orders
└─ tpch (1 tables)
   └─ orders [Delta]
      Bucket: {bucket}
      Location: tpch/orders
"""
        assert normal(cli("table", "share", "info", "it", "test")) == normal(cli("table", "share", "info", "it/test"))
    finally:
        cli("table", "share", "remove", "it/test")


def test_what_token_create_prints_line_by_line(cli, table):
    cli("table", "share", "create", "it/test", "tpch", table)
    try:
        made = cli("table", "share", "token", "create", "it/test", "--expires", "30d", "--description", "test token",
                   env={"TZ": "America/Chicago"})
        endpoint = re.search(r'"endpoint": "([^"]+)"', made)[1]
        assert endpoint.endswith("/_delta-sharing/v1")
        assert normal(made) == f"""\
Token created successfully for share 'test'.
Token ID: UUID
Token: TOKEN
Expires: LOCAL
Description: test token
⚠️ Save this token securely. It won't be shown again.
{{
  "shareCredentialsVersion": 1,
  "endpoint": "{endpoint}",
  "bearerToken": "TOKEN",
  "expirationTime": "UTC",
  "icebergEndpoint": "{endpoint.removesuffix("/_delta-sharing/v1")}/_iceberg-sharing"
}}
"""
        token, profile = re.search(r"^Token: (dapi\w+)$", made, re.M)[1], json.loads(made[made.index("{"):])
        assert profile["bearerToken"] == token
        endless = cli("table", "share", "token", "create", "it/test")
        assert "Expires: never" in endless and "expirationTime" not in endless
    finally:
        cli("table", "share", "remove", "it/test")


def test_exit_codes_and_streams(cli):
    for args, code in [
        (("table", "tag", "list", "it/lake"), 7),
        (("table", "replicate", "status", "it", "--json"), 7),
        (("table", "nonsense"), 2),
        (("nonsense",), 2),
        (("table", "share", "list", "it"), 0),
        (("table", "share", "list", "nowhere"), 5),
        (("admin", "user", "get", "it", "nobody"), 5),
        (("table", "share", "token", "remove", "it", "238fe2ac-2ed6-4c2d-b7f3-6119049d08ba"), 5),
    ]:
        done = cli.run(*args)
        assert done.returncode == code, (args, done.returncode, done.stderr)
        # Results go to stdout, what is wrong to stderr, except for programs.
        if code != 0 and "--json" not in args:
            assert done.stdout == "" and done.stderr.strip(), (args, done)
    refused = cli.run("alias", "set", "gone", "http://127.0.0.1:1", "minioadmin", "minioadmin")
    assert refused.returncode == 3, refused


def test_two_administrators_do_not_overwrite_each_other(cli):
    cli("admin", "user", "create", "it", "race", "--policy", "readonly")
    try:
        assert cli.run("admin", "user", "create", "it", "race").returncode == 6
        cli("admin", "user", "update", "it", "race", "--description", "x")
        user = cli.json("admin", "user", "get", "it", "race")[0]
        assert user["policies"] == ["readonly"] and user["revision"] > 0
    finally:
        cli("admin", "user", "delete", "it", "race")


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_completion_scripts(cli, shell, tmp_path):
    script = tmp_path / "script"
    script.write_text(cli("completion", shell))
    if shell == "bash":
        subprocess.run(["bash", "-n", str(script)], check=True)
        asked = f"source {script}; COMP_WORDS=(lakeport table sh); COMP_CWORD=2; _lakeport lakeport sh table; echo ${{COMPREPLY[@]}}"
        done = subprocess.run(["bash", "-c", asked], capture_output=True, text=True, check=True)
        assert "share" in done.stdout.split()


def test_every_help_page_begins_with_examples(cli):
    def pages(*path):
        text = cli(*path, "--help")
        assert "Examples:" in text, path
        below = re.search(r"^Commands:\n((?:  .*\n)+)", text, re.M)
        for line in (below[1].splitlines() if below else []):
            name = re.match(r"  (\S+)", line)
            if name and name[1] != "help":
                pages(*path, name[1])
    pages()
