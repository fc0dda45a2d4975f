"""Runs ceph/s3-tests against the release binary and compares with `expected.txt`.

The tests are not part of this repository: `--tests` names a checkout of them. They are dealt out to
several workers, each with a server of its own; every result is compared with `expected.txt`, whose
lines are `NAME pass` or `NAME fail REASON`.
Exit code 1: a test that should pass failed, one is missing from the list, or fewer than --at-least
pass. A test that should fail and passes is told, and does not fail the run.

`--write` writes `expected.txt` anew: reasons that stand there are kept, new failures get none, and
a failure without a reason fails the next run.
"""

import argparse
import configparser
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
import xml.etree.ElementTree as ET
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

EXPECTED = Path(__file__).parent / "expected.txt"
# Revision the list was made with.
REVISION = "8f0ae7b404a3a2fcf7038bf1e6bf29544fe9b6a3"
TEST_TIMEOUT_S = 120
READY_WITHIN_S = 60

# Left out, so that none counts by passing on an absent feature: the files of IAM, SNS and Select, and these marks.
FILES = [f"s3tests/functional/test_{name}.py" for name in ("s3", "headers", "sts")]
MARKS = "not (bucket_logging or cloud_transition or cloud_restore or lifecycle_transition or iam_account or iam_tenant or appendobject)"
LIFECYCLE_DAY_S = 6
KMS_KEYS = ["testkey-1", "testkey-2"]
# The second user gets access to a bucket only through its policy.
ALT_POLICY = '{"Statement": {"Effect": "Allow", "Action": ["s3:ListAllMyBuckets", "s3:CreateBucket"], "Resource": "*"}}'
USERS = {name: (f"{name}-access-key", f"{name}-secret-key") for name in ("main", "alt")}


class Server:
    """The binary with its own folders; its root makes the users."""

    def __init__(self, binary, home):
        self.binary, self.home = binary, Path(home)
        with socket.socket() as s:
            s.bind(("127.0.0.1", 0))
            self.port = s.getsockname()[1]
        self.env = {k: v for k, v in os.environ.items() if not k.startswith(("AWS_", "LAKEPORT_"))} | {
            "XDG_STATE_HOME": str(self.home / "state"), "XDG_CONFIG_HOME": str(self.home / "config"), "NO_COLOR": "1"}

    def __enter__(self):
        with open(self.home / "server.log", "wb") as log:
            self.process = subprocess.Popen(
                [self.binary, "server", f"{self.home}/d{{1...4}}", "--address", f"127.0.0.1:{self.port}",
                 "--lifecycle-day", f"{LIFECYCLE_DAY_S}s"],
                env=self.env, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        try:
            self.wait_ready()
            self.make_users()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.process.send_signal(signal.SIGTERM)
        try:
            self.process.wait(30)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()

    def wait_ready(self):
        deadline = time.monotonic() + READY_WITHIN_S
        while time.monotonic() < deadline:
            if self.process.poll() is not None:
                break
            try:
                if urllib.request.urlopen(f"http://127.0.0.1:{self.port}/_lakeport/health/ready", timeout=2).status == 200:
                    return
            except OSError:
                time.sleep(0.02)
        sys.exit(f"the server did not become ready:\n{(self.home / 'server.log').read_text()}")

    def make_users(self):
        self.cli("alias", "set", "it", f"http://127.0.0.1:{self.port}", "minioadmin", "minioadmin")
        self.cli("admin", "config", "set", "it", "lifecycle.interval", "1s")
        self.cli("admin", "policy", "create", "it", "alt", "-", text=ALT_POLICY)
        for key in KMS_KEYS:
            self.cli("admin", "kms", "create", "it", key)
        for name, (access, secret) in USERS.items():
            self.cli("admin", "user", "create", "it", name, "--policy", "readwrite" if name == "main" else "alt")
            self.cli("admin", "key", "create", "it", name, "--access-key", access, "--secret-file", "-", text=secret)

    def cli(self, *args, text=""):
        done = subprocess.run([self.binary, *args], env=self.env, input=text, capture_output=True, text=True, timeout=60)
        if done.returncode != 0:
            sys.exit(f"lakeport {' '.join(args)}: {done.stdout}{done.stderr}")


def write_config(path, port):
    config = configparser.RawConfigParser()
    config["DEFAULT"] = {"host": "127.0.0.1", "port": port, "is_secure": "False", "ssl_verify": "False"}
    sections = {"s3 main": "main", "s3 alt": "alt", "s3 tenant": "alt", "iam": "main", "iam root": "main",
                "iam alt root": "alt"}
    for section, user in sections.items():
        access, secret = USERS[user]
        config[section] = {"user_id": user, "display_name": user, "email": f"{user}@example.com",
                           "access_key": access, "secret_key": secret}
    config["s3 main"].update({"api_name": "us-east-1", "lc_debug_interval": str(LIFECYCLE_DAY_S),
                              "kms_keyid": KMS_KEYS[0], "kms_keyid2": KMS_KEYS[1]})
    config["s3 tenant"]["tenant"] = "none"
    with open(path, "w") as f:
        config.write(f)


def pytest(tests, *args, **options):
    env = {k: v for k, v in os.environ.items() if not k.startswith("AWS_")} | {
        "AWS_EC2_METADATA_DISABLED": "true", "AWS_CONFIG_FILE": os.devnull, "PYTHONDONTWRITEBYTECODE": "1"} | options.pop("env")
    return subprocess.run([sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "--no-header", *args],
                          cwd=tests, env=env, stdin=subprocess.DEVNULL, **options)


def collect(tests, home, only):
    write_config(f"{home}/s3tests.conf", 1)
    listed = pytest(tests, *FILES, "--collect-only", "-m", MARKS, "-k", only or "", capture_output=True, text=True,
                    env={"S3TEST_CONF": f"{home}/s3tests.conf"})
    return [line for line in listed.stdout.splitlines() if line.startswith("s3tests/") and "::" in line]


def run_worker(args, home, names):
    """Name of each of these tests, and whether it passed."""
    home.mkdir()
    report = home / "report.xml"
    with Server(args.binary, home) as server, open(home / "pytest.log", "wb") as log:
        write_config(home / "s3tests.conf", server.port)
        status = pytest(args.tests, *names, f"--timeout={TEST_TIMEOUT_S}", f"--junit-xml={report}", "--tb=short", "-rN",
                        env={"S3TEST_CONF": f"{home}/s3tests.conf"}, stdout=log, stderr=log).returncode
    if status not in (0, 1):  # 0: all passed, 1: some failed
        sys.exit(f"pytest ended with {status}:\n{(home / 'pytest.log').read_text()[-3000:]}")
    results = {}
    for case in ET.parse(report).getroot().iter("testcase"):
        kinds = {child.tag for child in case}
        if "skipped" in kinds:
            continue
        # An error of the teardown comes as a second case of the same name.
        passed = not kinds & {"failure", "error"}
        name = case.get("name").replace(" ", "_")
        results[name] = results.get(name, True) and passed
    return results


def read_expected():
    """Name: (passes, reason)."""
    expected = {}
    for line in EXPECTED.read_text().splitlines() if EXPECTED.exists() else []:
        if not line or line.startswith("#"):
            continue
        name, result, *reason = line.split(None, 2)
        if result not in ("pass", "fail") or name in expected:
            sys.exit(f"{EXPECTED.name}: {line!r} is no result, or is there twice")
        expected[name] = (result == "pass", reason[0] if reason else "")
    return expected


def write_expected(expected, results):
    head = [line for line in EXPECTED.read_text().splitlines() if line.startswith("#")] if EXPECTED.exists() else []
    merged = {n: e for n, e in expected.items()}
    for name, passed in results.items():
        merged[name] = (passed, "" if passed else expected.get(name, (False, ""))[1])
    lines = [f"{name} {'pass' if passed else 'fail ' + reason}".rstrip() for name, (passed, reason) in sorted(merged.items())]
    EXPECTED.write_text("\n".join(head + lines) + "\n")


def compare(expected, results):
    """Prints what differs; the number of faults."""
    faults = []
    for name, passed in sorted(results.items()):
        should, reason = expected.get(name, (None, ""))
        if should is None:
            faults.append(f"NOT LISTED  {name} ({'pass' if passed else 'fail'})")
        elif should and not passed:
            faults.append(f"FAILED      {name}: it is expected to pass")
        elif not should and passed:
            print(f"passes now  {name}: it was expected to fail ({reason})")
        elif not should and not reason:
            faults.append(f"NO REASON   {name}: a failure is listed with its reason")
    print("\n".join(faults), end="\n" if faults else "")
    return len(faults)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", required=True)
    parser.add_argument("--tests", required=True, help=f"checkout of ceph/s3-tests ({REVISION})")
    parser.add_argument("--workers", type=int, default=6, help="the tests of lifecycle rules mostly wait")
    parser.add_argument("--only", help="tests whose name matches (pytest -k)")
    parser.add_argument("--at-least", type=int, default=540, help="passes that are needed")
    parser.add_argument("--write", action="store_true", help="write the list of expected results")
    parser.add_argument("--keep", action="store_true", help="keep logs and the store")
    args = parser.parse_args()
    if not (Path(args.tests) / "s3tests/functional/test_s3.py").exists():
        sys.exit(f"{args.tests} is no checkout of ceph/s3-tests")
    home = tempfile.mkdtemp(prefix="lakeport-s3-tests-")
    results, is_done = {}, False
    try:
        names = collect(args.tests, home, args.only)
        workers = range(min(args.workers, len(names)))
        with ThreadPoolExecutor(args.workers) as pool:
            for found in pool.map(lambda n: run_worker(args, Path(home) / str(n), names[n::len(workers)]), workers):
                results |= found
        n_passed = sum(results.values())
        print(f"{n_passed} of {len(results)} pass")
        expected = read_expected()
        if args.write:
            write_expected(expected, results)
            n_faults = 0
        else:
            n_faults = compare(expected, results)
        is_done = n_faults == 0
        if not args.only and n_passed < args.at_least:
            sys.exit(f"at least {args.at_least} must pass")
        if not is_done:
            sys.exit(f"{n_faults} results are not as expected; logs: {home}")
    finally:
        if is_done and not args.keep:
            shutil.rmtree(home, ignore_errors=True)
        else:
            print(f"kept: {home}")


if __name__ == "__main__":
    main()
