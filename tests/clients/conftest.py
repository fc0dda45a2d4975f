"""What every suite shares: the server under test, clients, and the command line.

The server is the one at LAKEPORT_ENDPOINT. Without that variable, pytest starts LAKEPORT_BIN on LAKEPORT_DRIVES drives
(default: 4).
"""

import json
import os
import shutil
import subprocess
import tempfile
import uuid
from pathlib import Path

import boto3
import pytest
from botocore.config import Config
from harness import programs
from harness import scratch
from harness.store import Store, free_port

os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
OWN_SERVER = None
if "LAKEPORT_ENDPOINT" not in os.environ:
    home = Path(tempfile.mkdtemp(prefix="lakeport-interop-"))
    # With a domain, so that hosts below it name buckets.
    OWN_SERVER = Store(home, n_drives=int(os.environ.get("LAKEPORT_DRIVES", "4")), args=["--domain", "lake.localhost"])
    os.environ |= {"LAKEPORT_ENDPOINT": OWN_SERVER.endpoint, "XDG_CONFIG_HOME": f"{home}/config"}

ENDPOINT = os.environ["LAKEPORT_ENDPOINT"]
BINARY = os.environ["LAKEPORT_BIN"]
ACCESS_KEY = "minioadmin"
SECRET_KEY = "minioadmin"


def pytest_configure(config):
    config.pluginmanager.register(programs)
    config.pluginmanager.register(scratch)
    if OWN_SERVER:
        OWN_SERVER.start()


def pytest_terminal_summary(terminalreporter, exitstatus):
    if OWN_SERVER and exitstatus == pytest.ExitCode.TESTS_FAILED:
        terminalreporter.section("end of the server's log")
        terminalreporter.write_line("\n".join(OWN_SERVER.log().splitlines()[-30:]))


def pytest_unconfigure():
    if OWN_SERVER:
        OWN_SERVER.close()
        shutil.rmtree(OWN_SERVER.home)


@pytest.fixture
def own_store(tmp_path):
    """Starts a separate server, for tests that change settings or restart it: `own_store(args=[...], env={...})`."""
    started = []

    def start(binary=None, **options):
        home = tmp_path / f"store{len(started)}"
        home.mkdir()
        started.append(Store(home, **options))
        started[-1].binary = binary or started[-1].binary
        return started[-1].start()

    yield start
    for store in started:
        store.close()


def make_client(access_key=ACCESS_KEY, secret_key=SECRET_KEY, **config):
    settings = {"retries": {"max_attempts": 1}, "s3": {"addressing_style": "path"}} | config
    return boto3.client(
        "s3",
        endpoint_url=ENDPOINT,
        aws_access_key_id=access_key,
        aws_secret_access_key=secret_key,
        region_name="us-east-1",
        config=Config(**settings),
    )


@pytest.fixture(scope="session")
def s3():
    return make_client()


def empty(s3, bucket):
    """Removes a bucket with everything in it."""
    for upload in s3.list_multipart_uploads(Bucket=bucket).get("Uploads", []):
        s3.abort_multipart_upload(Bucket=bucket, Key=upload["Key"], UploadId=upload["UploadId"])
    pages = s3.get_paginator("list_object_versions").paginate(Bucket=bucket)
    for page in pages:
        for item in page.get("Versions", []) + page.get("DeleteMarkers", []):
            s3.delete_object(Bucket=bucket, Key=item["Key"], VersionId=item["VersionId"])
    s3.delete_bucket(Bucket=bucket)


@pytest.fixture
def bucket(s3):
    name = f"test-{uuid.uuid4().hex[:16]}"
    s3.create_bucket(Bucket=name)
    yield name
    empty(s3, name)


@pytest.fixture(scope="session")
def storage_options():
    return {
        "AWS_ACCESS_KEY_ID": ACCESS_KEY,
        "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
        "AWS_ENDPOINT_URL": ENDPOINT,
        "AWS_ALLOW_HTTP": "true",
        "AWS_REGION": "us-east-1",
    }


class Cli:
    """The command line, as a user types it."""

    def __init__(self):
        self("alias", "set", "it", ENDPOINT, ACCESS_KEY, SECRET_KEY)

    def run(self, *args, env=None):
        return subprocess.run(
            [BINARY, *args], capture_output=True, text=True, timeout=120,
            stdin=subprocess.DEVNULL, env=os.environ | (env or {}),
        )

    def __call__(self, *args, env=None):
        done = self.run(*args, env=env)
        assert done.returncode == 0, f"{args}: {done.returncode}\n{done.stdout}\n{done.stderr}"
        return done.stdout

    def json(self, *args):
        return [json.loads(line) for line in self(*args, "--json").splitlines()]


@pytest.fixture(scope="session")
def cli():
    return Cli()


@pytest.fixture(scope="module")
def warehouse(cli):
    name = f"wh-{uuid.uuid4().hex[:12]}"
    cli("table", "warehouse", "create", f"it/{name}")
    yield name
    cli("table", "warehouse", "remove", "it", name, "--purge", "--force")


@pytest.fixture
def shared(cli, tmp_path):
    """Shares tables and returns the path of a profile: `shared("name:delta:bucket:path")`."""
    made = []

    def share(*specs, history=False):
        name = f"share-{uuid.uuid4().hex[:12]}"
        options = {spec: ["--history", "on"] if history and ":volume:" not in spec else [] for spec in specs}
        cli("table", "share", "create", f"it/{name}", "s", specs[0], *options[specs[0]])
        made.append(name)
        for spec in specs[1:]:
            cli("table", "share", "update", f"it/{name}", "--add", f"s:{spec}", *options[spec])
        token = cli.json("table", "share", "token", "create", f"it/{name}")[0]
        profile = tmp_path / f"{name}.share"
        profile.write_text(json.dumps(token["profile"]))
        return Profile(profile, name, token["tokenId"])

    yield share
    for name in made:
        cli.run("table", "share", "remove", f"it/{name}")


class Profile:
    def __init__(self, path: Path, share: str, token_id: str):
        self.path, self.share, self.token_id = path, share, token_id
        content = json.loads(path.read_text())
        self.endpoint, self.token = content["endpoint"], content["bearerToken"]

    def table(self, name):
        return f"{self.path}#{self.share}.s.{name}"

    def headers(self, **more):
        return {"Authorization": f"Bearer {self.token}"} | more

    def url(self, tail):
        return f"{self.endpoint.rstrip('/')}/{tail}"


@pytest.fixture(scope="module")
def browser():
    from harness.browser import chromium  # Not every environment of these tests has Playwright.

    with chromium() as browser:
        yield browser


@pytest.fixture
def console_store(own_store):
    def start(**options):
        port = free_port()
        store = own_store(args=["--console-address", f":{port}"], **options)
        store.console = f"http://127.0.0.1:{port}"
        return store

    return start


@pytest.fixture
def tab(browser):
    from harness.browser import Console

    opened = []

    def open_tab(url):
        opened.append(Console(browser.new_context(viewport={"width": 1360, "height": 860}).new_page(), url))
        return opened[-1]

    yield open_tab
    for console in opened:
        console.page.context.close()
        assert not console.errors
