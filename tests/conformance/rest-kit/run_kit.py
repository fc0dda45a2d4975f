"""Runs Apache Iceberg's REST Compatibility Kit against the binary, with vended credentials. Needs Maven and Java 25.

Fails if a test fails that `expected.txt` does not list, or if a listed one does not.
"""

import argparse
import hashlib
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from xml.etree import ElementTree

from clients.spark_reads import PASSWORD, USER, Store

HERE = Path(__file__).resolve().parent
CACHE = Path.home() / ".cache" / "lakeport-rest-kit"
WAREHOUSE = "kit"
PACKAGE = "org.apache.iceberg.rest"


def fetch() -> Path:
    """The folder of the jars, which are fetched once for each `pom.xml`."""
    pom = HERE / "pom.xml"
    folder = CACHE / hashlib.sha256(pom.read_bytes()).hexdigest()[:12]
    if not folder.exists():
        partial = folder.with_suffix(".new")
        shutil.rmtree(partial, ignore_errors=True)
        partial.mkdir(parents=True)
        command = ["mvn", "--batch-mode", "--file", shutil.copy(pom, partial), "dependency:copy-dependencies", "-DoutputDirectory=."]
        done = subprocess.run(command, cwd=partial, capture_output=True, text=True, check=False)
        if done.returncode:
            sys.exit(f"Maven can't fetch the kit:\n{done.stdout[-4000:]}")
        partial.rename(folder)
    return folder


def run_kit(jars: Path, home: Path, endpoint: str) -> Path:
    """Returns JUnit's report."""
    subprocess.run(["javac", "-proc:none", "-cp", f"{jars}/*", "-d", home / "classes", HERE / "Kit.java"], check=True)
    properties = {
        "uri": f"{endpoint}/_iceberg",
        "warehouse": WAREHOUSE,
        "credential": f"{USER}:{PASSWORD}",
        "oauth2-server-uri": f"{endpoint}/_iceberg/v1/oauth/tokens",
        "io-impl": "org.apache.iceberg.aws.s3.S3FileIO",
        "header.x-iceberg-access-delegation": "vended-credentials",
        "rck.requires-namespace-create": "true",
        "rck.supports-names-with-dot": "true",
    }
    env = {name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "CATALOG_"))}
    env |= {"AWS_EC2_METADATA_DISABLED": "true", "AWS_ENDPOINT_URL": endpoint}
    env |= {"CATALOG_" + name.upper().replace("-", "__").replace(".", "_"): value for name, value in properties.items()}
    command = ["java", "-XX:TieredStopAtLevel=1", "-Drck.local=false", "-cp", f"{home}/classes:{jars}/*"]
    command += ["org.junit.platform.console.ConsoleLauncher", "execute", "--details=none", f"--reports-dir={home}"]
    command += [f"--select-class={PACKAGE}.{name}" for name in ("Tables", "Views")]
    done = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
    report = home / "TEST-junit-jupiter.xml"
    if not report.exists():
        sys.exit(f"the kit did not run:\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
    return report


def compare(report: Path) -> bool:
    """Prints the results, and returns whether they are the expected ones."""
    lines = (HERE / "expected.txt").read_text().splitlines()
    expected = {line.split(": ")[0] for line in lines if line and not line.startswith("#")}
    failed, passed, skipped = {}, 0, 0
    for case in ElementTree.parse(report).iter("testcase"):
        name = case.attrib["classname"].removeprefix(f"{PACKAGE}.") + "." + case.attrib["name"].removesuffix("()")
        if problems := case.findall("failure") + case.findall("error"):
            failed[name] = (problems[0].text or "")[:400]
        elif case.find("skipped") is None:
            passed += 1
        else:
            skipped += 1
    for name in sorted(failed.keys() - expected):
        print(f"FAILED {name}: {failed[name]}\n")
    for name in sorted(expected - failed.keys()):
        print(f"{name} does not fail: remove it from expected.txt")
    print(f"{passed} passed, {len(failed)} failed ({len(expected)} expected), {skipped} skipped")
    return passed > 0 and failed.keys() == expected


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", required=True)
    options = parser.parse_args()
    jars = fetch()
    with tempfile.TemporaryDirectory(prefix="lakeport-rest-kit-") as home:
        store = Store(options.binary, home)
        try:
            store.run("alias", "set", "kit", store.endpoint, USER, PASSWORD)
            store.run("table", "warehouse", "create", f"kit/{WAREHOUSE}")
            is_expected = compare(run_kit(jars, Path(home), store.endpoint))
        finally:
            store.stop()
    sys.exit(0 if is_expected else 1)


if __name__ == "__main__":
    main()
