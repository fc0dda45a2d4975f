"""What a release promises: its store and its backups open for ever, and the next release has its documented interface.

To record a release, run this with its binary. It writes releases/COMMIT/ and replaces interface.txt, which test_releases.py
checks later binaries against:

    LAKEPORT_BIN=… python tests/compat/release.py COMMIT
"""

import contextlib
import hashlib
import json
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import delta_sharing
import pyarrow as pa
import requests
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from compat import backed_up, distributed, governed, resumed, retained
from deltalake import DeltaTable, write_deltalake
from harness.store import BINARY, Store, wait_for
from pyiceberg.catalog import load_catalog

RELEASES = Path(__file__).parent / "releases"
INTERFACE = Path(__file__).parent / "interface.txt"
USER_KEY, USER_SECRET = "reader-key", "reader-secret-for-tests"
# Commands that only read. Their JSON fields are part of the interface.
REPORTS = """
alias list · admin info it · admin user list it · admin user get it reader · admin key list it · admin policy list it
admin policy get it read-files · admin config list it · admin cluster info it · admin cluster health it · admin cluster groups it
admin node list it · admin drive list it · table share list it · table share info it/sales · table share token list it/sales
table warehouse list it · table warehouse info it/lake · table namespace list it/lake · table namespace info it/lake/n
table list it/lake/n · table show it/lake/n/people · table view list it/lake/n · table view show it/lake/n/names
table maintenance info it/lake/n/people · table maintenance status it/lake/n/people
"""
# Fields that only some machines have, or that are there only while a commit is on its way to the standby.
UNSTABLE_FIELDS = ".fileSystem", ".can_lose_disks", ".replicas[].tables[]"
# The contents of 1a1af416 were read beside a directory with other entry ids, which made the store refuse these keys.
CORRECTED_LINES = {
    "LDAP key of ana reads []": "LDAP key of ana reads ['größe/100', 'parts']",
    "LDAP key of bob reads []": "LDAP key of bob reads ['größe/100']",
}


def pattern(size: int, seed: int) -> bytes:
    """Compresses well, so the recorded store is small. The period is prime, so no two cells of a stripe are equal."""
    period = hashlib.shake_128(bytes([seed])).digest(251)
    return (period * (size // len(period) + 1))[:size]


def catalog_of(store: Store) -> Any:
    credential = f"{store.user}:{store.password}"
    return load_catalog("lake", type="rest", uri=f"{store.endpoint}/_iceberg", warehouse="lake", credential=credential)


def write_objects(store: Store) -> None:
    s3 = store.s3()
    s3.create_bucket(Bucket="files")
    s3.put_bucket_tagging(Bucket="files", Tagging={"TagSet": [{"Key": "team", "Value": "data"}]})
    for seed, size in enumerate([0, 100, 70_000, 3_000_001]):
        s3.put_object(Bucket="files", Key=f"größe/{size}", Body=pattern(size, seed), Metadata={"n": str(seed)}, Tagging="a=b")
    for key in "parts", "unfinished":
        upload = {"Bucket": "files", "Key": key, "UploadId": s3.create_multipart_upload(Bucket="files", Key=key)["UploadId"]}
        bodies = {1: pattern(5 << 20, 10), 2: pattern(1000, 11)} if key == "parts" else {1: pattern(200_000, 12)}
        parts = [{"PartNumber": n, "ETag": s3.upload_part(**upload, PartNumber=n, Body=body)["ETag"]} for n, body in bodies.items()]
        if key == "parts":
            s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    s3.create_bucket(Bucket="versions")
    s3.put_bucket_versioning(Bucket="versions", VersioningConfiguration={"Status": "Enabled"})
    for body in b"first", b"second":
        s3.put_object(Bucket="versions", Key="k", Body=body)
    s3.delete_object(Bucket="versions", Key="k")


def write_tables(store: Store) -> str:
    """Returns the bearer token of a share of both tables."""
    store.s3().create_bucket(Bucket="delta")
    for start in 0, 3:
        rows = pa.table({"id": range(start, start + 3), "region": ["eu", "us", "eu"]})
        write_deltalake("s3://delta/orders", rows, mode="append", partition_by=["region"], storage_options=store.storage_options())
    DeltaTable("s3://delta/orders", storage_options=store.storage_options()).create_checkpoint()
    store.cli("table", "warehouse", "create", "it/lake")
    store.cli("table", "namespace", "create", "it/lake/n", "--attr", "owner=data")
    people = catalog_of(store).create_table("n.people", pa.schema({"id": pa.int64(), "name": pa.string()}))
    people.append(pa.table({"id": [1, 2], "name": ["Ann", None]}))
    with people.update_schema() as schema:
        schema.rename_column("name", "title")
    people.append(pa.table({"id": [3], "title": ["Cy"]}))
    columns = {"type": "struct", "fields": [{"id": 1, "name": "title", "type": "string", "required": False}]}
    store.cli("table", "view", "create", "it/lake/n/names", "--sql", "spark:SELECT title FROM people", "--schema", json.dumps(columns))
    store.cli("table", "maintenance", "set", "it/lake/n/people", "--type", "icebergSnapshotManagement", "--min-snapshots", "5")
    store.cli("table", "share", "create", "it/sales", "s", "orders:delta:delta:orders", "--history", "on")
    store.cli("table", "share", "update", "it/sales", "--add", "s:people:uniform:lake:n:people", "--history", "on")
    return str(store.cli_json("table", "share", "token", "create", "it/sales")[0]["profile"]["bearerToken"])


def write_identities(store: Store) -> None:
    statement = {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::files/*"}
    (store.home / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    (store.home / "secret").write_text(USER_SECRET)
    store.cli("admin", "policy", "create", "it", "read-files", str(store.home / "policy.json"))
    store.cli("admin", "user", "create", "it", "reader", "--policy", "read-files")
    store.cli("admin", "key", "create", "it", "reader", "--access-key", USER_KEY, "--secret-file", str(store.home / "secret"))
    store.cli("admin", "config", "set", "it", "delta_sharing.presigned_url_expiry", "2h")


def read_objects(store: Store) -> Iterator[str]:
    s3 = store.s3()
    for bucket in (entry["Name"] for entry in s3.list_buckets()["Buckets"]):
        if bucket in governed.BUCKETS + retained.BUCKETS + resumed.BUCKETS:
            continue
        listing = s3.list_object_versions(Bucket=bucket)
        for marker in listing.get("DeleteMarkers", []):
            yield f"delete marker {bucket}/{marker['Key']} {marker['VersionId']} {marker['IsLatest']}"
        for version in listing.get("Versions", []):
            # Scheduled maintenance writes this record whenever its turn comes.
            if version["Key"].endswith("/.lakeport-maintenance"):
                continue
            which = {"Bucket": bucket, "Key": version["Key"], "VersionId": version["VersionId"]}
            found, tags = s3.get_object(**which), s3.get_object_tagging(**which)["TagSet"]
            digest = hashlib.sha256(found["Body"].read()).hexdigest()[:16]
            yield f"object {bucket}/{version['Key']} {version['VersionId']} {found['ETag']} {digest} {found['Metadata']} {tags}"
        for upload in s3.list_multipart_uploads(Bucket=bucket).get("Uploads", []):
            parts = s3.list_parts(Bucket=bucket, Key=upload["Key"], UploadId=upload["UploadId"])["Parts"]
            yield f"upload {bucket}/{upload['Key']} {[(part['ETag'], part['Size']) for part in parts]}"
    yield f"bucket tags {s3.get_bucket_tagging(Bucket='files')['TagSet']}"


def signed_get(store: Store, path: str, key: str, secret: str) -> requests.Response:
    request = AWSRequest("GET", f"{store.endpoint}{path}")
    S3SigV4Auth(Credentials(key, secret), "s3", "us-east-1").add_auth(request)
    return requests.get(request.url, headers=dict(request.headers), timeout=60)


def part(store: Store, module: str) -> dict[str, Any]:
    """What that module's `write` returned. Empty for a release that had none of its features."""
    file = store.home / f"{module}.json"
    return dict(json.loads(file.read_text())) if file.exists() else {}


def read_tables(store: Store, token: str) -> Iterator[str]:
    profile = store.home / "profile.share"
    endpoint = f"{store.endpoint}/_delta-sharing/v1"
    profile.write_text(json.dumps({"shareCredentialsVersion": 1, "endpoint": endpoint, "bearerToken": token}))
    for table, version in ("orders", None), ("orders", 0), ("people", None), ("people", 1):
        number = None if version is None else version + distributed.version_offset(store, "sales", table)
        frame = delta_sharing.load_as_pandas(f"{profile}#sales.s.{table}", version=number)
        yield f"shared {table} at {version} {frame.sort_values('id').to_json(orient='records')}"
    catalog = catalog_of(store)
    yield f"table {catalog.load_table('n.people').scan().to_arrow().sort_by('id').to_pylist()}"
    yield f"table properties {sorted(catalog.load_table('n.people').properties.items())}"
    yield f"namespace owner {catalog.load_namespace_properties('n')['owner']}"
    yield f"views {catalog.list_views('n')}"


def read_identities(store: Store) -> Iterator[str]:
    for path in "/files/parts", "/delta/orders/_delta_log/_last_checkpoint":
        yield f"reader gets {path} {signed_get(store, path, USER_KEY, USER_SECRET).status_code}"
    yield f"setting {store.cli_json('admin', 'config', 'get', 'it', 'delta_sharing.presigned_url_expiry')[0]['value']}"


def contents(store: Store) -> Iterator[str]:
    """Everything that the primary holds, as clients read it. Events are not among it, since they can be read only once."""
    yield from read_objects(store)
    yield from read_tables(store, (store.home / "token").read_text())
    yield from read_identities(store)
    for module in governed, distributed, retained, resumed:
        if known := part(store, module.__name__.removeprefix("compat.")):
            yield from module.contents(store, known)


def standby_contents(store: Store, standby: Store) -> Iterator[str]:
    yield from read_objects(standby)
    yield from read_tables(standby, (store.home / "token").read_text())
    yield from read_identities(standby)
    yield from governed.read_encrypted(standby)
    yield from governed.read_shares(standby, part(store, "governed")["profiles"])
    yield from distributed.contents(standby, part(store, "distributed"))
    if known := part(store, "retained"):
        yield from retained.read_shares(standby, known["tokens"])
    if known := part(store, "resumed"):
        yield from resumed.read_shares(standby, known["tokens"])


def expected(folder: Path, source: str) -> list[str]:
    """The recorded lines of `primary`, `standby` or `events`."""
    lines: dict[str, list[str]] = {"primary": [], "standby": [], "events": []}
    for line in (folder / "contents.txt").read_text().splitlines():
        # Only stores below feature level 14 refused that delete.
        if "delete of a pinned file" in line:
            continue
        if line.startswith("standby "):
            lines["standby"].append(line.removeprefix("standby "))
        else:
            lines["events" if line.startswith("event ") else "primary"].append(CORRECTED_LINES.get(line, line))
    return lines[source]


def commands(*words: str) -> Iterator[str]:
    """Commands, flags, their defaults and environment variables, from the help."""
    text = subprocess.run([BINARY, *words, "--help"], capture_output=True, text=True, timeout=60).stdout
    command = " ".join(words)
    yield f"command {command}".rstrip()
    for option in re.split(r"\n(?= {2}(?:-\w, | {4})--)", text.partition("\nOptions:")[2])[1:]:
        names = re.findall(r"--?[\w-]+", re.split(r"<|\[|\n| {2}", option.strip())[0])
        if names[-1] != "--help" and not (words and names[-1] in ("--json", "--quiet", "--no-color", "--insecure", "--ca-file")):
            aliases = re.findall(r"--[\w-]+", "".join(re.findall(r"\[alias(?:es)?:([^\]]*)", option)))
            yield from (f"flag {command} {name}" for name in names + aliases)
            yield from (f"{kind} {command} {names[-1]} {value}" for kind, value in re.findall(r"\[(default|env):\s+([^\]=]*)", option))
            # A default that depends on another flag is written in words.
            yield from (f"default {command} {names[-1]} {value}" for value in re.findall(r"\(default:\s+(\d+d?),", option))
    for name in re.findall(r"^  ([a-z][\w-]*)", text.partition("\nCommands:\n")[2].partition("\n\n")[0], re.MULTILINE):
        if name != "help":
            yield from commands(*words, name)


def fields(value: Any, path: str = "") -> Iterator[str]:
    if isinstance(value, dict):
        for name, inner in value.items():
            yield from fields(inner, f"{path}.{name}")
    elif isinstance(value, list):
        for inner in value:
            yield from fields(inner, f"{path}[]")
    elif value is not None:
        yield f"{path} {'number' if type(value) in (int, float) else type(value).__name__}"


# A store that starts over a day after it was recorded refuses this report until its clock is confirmed.
TIMED_REPORT = "table erase-deleted it/erased/d --dry-run"


def timed_interface(store: Store) -> Iterator[str]:
    """The facts that need a confirmed clock. Confirming it ends the store's recovery windows."""
    if store.health().get("clock_paused"):
        store.cli("admin", "clock", "confirm", "it", "--yes")
        wait_for(lambda: not store.health().get("clock_paused"), "the clock is confirmed")
    yield from (f"json {TIMED_REPORT} {field}" for field in fields(store.cli_json(*TIMED_REPORT.split())))


def interface(store: Store) -> Iterator[str]:
    """What programs may rely on, one fact a line, apart from `timed_interface`."""
    yield from commands()
    reports = REPORTS + governed.REPORTS + distributed.REPORTS + retained.REPORTS + resumed.REPORTS
    for report in re.split(r" · |\n+", reports.strip()):
        yield from (f"json {report} {field}" for field in fields(store.cli_json(*report.split())))
    for setting in store.cli_json("admin", "config", "list", "it"):
        yield f"setting {setting['key']} {setting.get('default', '')}".rstrip()
    document = signed_get(store, "/_lakeport/admin/v1/openapi.json", store.user, store.password).json()
    yield from (f"route {method.upper()} {path}" for path, methods in document["paths"].items() for method in methods)
    for name, schema in document["components"]["schemas"].items():
        yield from (f"field {name}.{field}" for field in schema.get("properties", {}))
    for prefix in "/_iceberg", "/_iceberg-sharing":
        config = signed_get(store, f"{prefix}/v1/config?warehouse=lake", store.user, store.password)
        yield from (f"route {prefix} {route}" for route in (config.json()["endpoints"] if config.ok else []))


def metric_names(commit: str) -> set[str]:
    """Many appear only after a fault, so they are taken from the release's manual, which lists them all."""
    page = subprocess.run(["git", "show", f"{commit}:docs/operations/metrics.md"], capture_output=True, text=True, check=True)
    return set(re.findall(r"`(lakeport_[a-z0-9_]*[a-z0-9])`", page.stdout))


def extract(folder: Path, home: Path, *patterns: str) -> None:
    """Extracts a recorded store, or only the members that match."""
    options = ["--extract", "--no-same-owner", "--wildcards", "--no-wildcards-match-slash"]
    subprocess.run(["tar", *options, "--file", folder / "store.tar.xz", "--directory", home, *patterns], check=True)


@contextlib.contextmanager
def surroundings(store: Store) -> Iterator[Store | None]:
    """Takes the addresses that a recorded store connects to, and runs its LDAP directory. Yields its standby, which is not started."""
    if not part(store, "distributed"):
        yield None
        return
    ids = retained.ENTRY_IDS if part(store, "resumed") else retained.ENTRY_IDS_OF_1A1AF416
    directory = retained.directory(store.home, ids) if part(store, "retained") else contextlib.nullcontext()
    with distributed.standby_of(store) as standby, directory:
        yield standby


@contextlib.contextmanager
def opened(folder: Path, home: Path, env: dict[str, str]) -> Iterator[tuple[Store, Store | None]]:
    """A recorded store and its standby, if it has one."""
    extract(folder, home)
    with contextlib.closing(Store(home, env=env)) as store, surroundings(store) as standby:
        if standby:
            standby.env |= env
            standby.start()
        store.start()
        if standby:
            distributed.connect(store, standby)
        yield store, standby


def write(folder: Path, home: Path) -> None:
    store = Store(home)
    with distributed.standby_of(store) as standby, retained.directory(home, retained.ENTRY_IDS) as slapd:
        write_objects(store.start())
        write_identities(store)
        (home / "token").write_text(write_tables(store))
        # Gives the token a last use.
        list(read_tables(store, (home / "token").read_text()))
        store.cli("admin", "config", "set", "it", "delta_sharing.history_window", "366d")
        (home / "resumed.json").write_text(json.dumps(resumed.write(store)))
        # From here on, the audit table gets a commit every second, which makes the archive grow.
        (home / "governed.json").write_text(json.dumps(governed.write(store)))
        (home / "retained.json").write_text(json.dumps(retained.write(store, slapd)))
        (home / "distributed.json").write_text(json.dumps(distributed.write(store, standby)))
        (folder / "feature-level").write_text(f"{store.cli_json('admin', 'cluster', 'info', 'it')[0]['featureLevel']}\n")
        assert store.terminate() == 0
    # RocksDB's LOG files describe the machine. The master keys protect nothing but this store.
    options = ["--create", "--sparse", "--numeric-owner", "--owner=0", "--group=0", "--exclude=LOG", "--exclude=LOG.old.*"]
    # With the largest dictionary, what several drives have in common is stored once.
    options += ["--use-compress-program", "xz -9"]
    drives = [drive.relative_to(home) for drive in (*store.drives, *standby.drives)]
    members = [*drives, "origin/d1", "state/lakeport/keys", "standby/state/lakeport/keys", "token"]
    members += [f"{module}.json" for module in ("governed", "distributed", "retained", "resumed")]
    subprocess.run(["tar", *options, "--file", folder.resolve() / "store.tar.xz", *members], cwd=home, check=True)


def write_backups(folder: Path) -> None:
    """Backs up a copy of the recorded store, at the feature level of its release."""
    level = (folder / "feature-level").read_text().strip()
    with tempfile.TemporaryDirectory(prefix="lakeport-release-") as home:
        extract(folder, Path(home))
        with contextlib.closing(Store(Path(home), env={"LAKEPORT_HOLD_FEATURE_LEVEL": level})) as store, surroundings(store):
            assert store.start().cli_json("admin", "cluster", "info", "it")[0]["featureLevel"] == int(level)
            backed_up.write(store, folder, int(level))


def record(commit: str) -> None:
    folder = RELEASES / commit
    folder.mkdir(parents=True)
    with tempfile.TemporaryDirectory(prefix="lakeport-release-") as home:
        write(folder, Path(home))
    write_backups(folder)
    # Reading delivers the events and the standby's backlog, so a copy is read.
    with tempfile.TemporaryDirectory(prefix="lakeport-release-") as home, opened(folder, Path(home), {}) as (store, standby):
        assert standby
        lines = [*contents(store), *(f"standby {line}" for line in standby_contents(store, standby))]
        with distributed.receiving(store) as receiver:
            lines += distributed.events(store, receiver)
        facts = {fact for fact in (*interface(store), *timed_interface(store)) if not any(field in fact for field in UNSTABLE_FIELDS)}
    facts |= {f"metric {name}" for name in metric_names(commit)}
    (folder / "contents.txt").write_text("".join(f"{line}\n" for line in lines))
    INTERFACE.write_text("".join(f"{line}\n" for line in sorted(facts)))
    (RELEASES.parent / "last-release").write_text(f"{commit}\n")


if __name__ == "__main__":
    record(sys.argv[1])
