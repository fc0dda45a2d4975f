"""The part of a recorded store that needs feature level 18: streams, retained files, rules, views, recovery windows, LDAP users.

Its windows last a year at most. They do not end in a recorded store, because the cluster time does not follow a long downtime.
"""

import contextlib
import io
import json
import time
import uuid
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pyarrow.parquet as pq
import requests
from compat.distributed import version_offset
from compat.governed import outcome
from harness.rule_owner import TABLES, Owner
from harness.rule_readers import Reader, data_files
from harness.slapd import Slapd, group_dn, password_of, user_dn
from harness.store import Store, wait_for
from harness.view_owner import ViewOwner, staff
from minio import Minio, S3Error
from minio.credentials import Credentials, LdapIdentityProvider

# Warehouses that are read through their shares, and not object by object.
BUCKETS = "streamed", "layered"
STREAM_AGENT = "Delta-Sharing-SparkStructuredStreaming/1.4.1"
FIRST_VERSION = {"d": 0, "i": 1}
# The streams have read this many files of their version, which has three.
FILES_READ = 1
VIEW = "SELECT id, mail AS contact FROM i WHERE region = 'emea'"
# The store keeps the directory's address. The lock of `distributed.standby_of` covers this port too.
LDAP_PORT = 9468
# The store follows directory entries by their ids, so the directory must have those that it had during the recording.
ENTRY_IDS = {name: str(uuid.uuid5(uuid.NAMESPACE_X500, name)) for name in ("ana", "bob", "staff")}
ENTRY_IDS_OF_1A1AF416 = ENTRY_IDS | {"ana": "26596700-9a51-1041-8caa-7d3a67ec2024", "bob": "265adc8e-9a51-1041-8cab-7d3a67ec2024"}
UNDONE = {"deleted": b"d" * 20_000, "overwritten": b"first"}
REPORTS = """
share info it/streamed · share info it/layered · share info it/discovered · share info it/viewed · admin recovery-window info it
admin idp ldap info it · admin idp ldap lookup it ana
"""


@contextlib.contextmanager
def directory(home: Path, ids: dict[str, str]) -> Iterator[Slapd]:
    slapd = Slapd(home / "slapd")
    slapd.port = LDAP_PORT
    with slapd:
        slapd.add_group("staff", *(slapd.add_user(name, entryUUID=ids[name]) for name in ("ana", "bob")), entryUUID=ids["staff"])
        yield slapd


def stream_queries(table: str) -> dict[str, dict[str, int]]:
    first = FIRST_VERSION[table]
    return {"snapshot": {"version": first}, "changes": {"startingVersion": first + 1, "endingVersion": first + 1}}


def stream(reader: Reader, table: str, query: dict[str, int]) -> dict[str, Any]:
    """The table's id, and the rows of each file in Spark's order. A checkpoint holds that id and a position in that order."""
    url = f"{reader.endpoint}/_delta-sharing/v1/shares/{reader.share}/schemas/s/tables/{table}/query"
    response = requests.post(url, json=query, headers={"Authorization": f"Bearer {reader.token}", "User-Agent": STREAM_AGENT}, timeout=60)
    assert response.ok, response.text
    lines = [json.loads(line) for line in response.text.splitlines()]
    files = sorted((line[kind] for line in lines for kind in ("file", "add") if kind in line), key=lambda file: file["id"])
    rows = [pq.read_table(io.BytesIO(requests.get(file["url"], timeout=60).content))["id"].to_pylist() for file in files]
    return {"table": lines[1]["metaData"]["id"], "files": rows}


def write_streams(store: Store) -> dict[str, Any]:
    """Streams stop inside a version, and then the writers delete that version's files."""
    owner = Owner(store, staff(), partition="region", name="streamed").share_history()
    owner.append(staff(10))
    reader = owner.recipient()
    stopped = {f"{table} {kind}": stream(reader, table, query) for table in TABLES for kind, query in stream_queries(table).items()}
    iceberg_files = data_files(owner.iceberg())
    deleted = [uri.removeprefix("s3://streamed/") for uri in iceberg_files + owner.delta().file_uris()]
    owner.append(staff(20))
    owner.delete("id < 20")
    owner.delta().vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False)
    owner.iceberg().maintenance.expire_snapshots().older_than(datetime.now(UTC)).commit()
    for uri in iceberg_files:
        owner.iceberg().io.delete(uri)
    return {"token": reader.token, "stopped": stopped, "deleted": deleted}


def write_shares(store: Store) -> dict[str, str]:
    """Returns a token for each share."""
    owner = ViewOwner(store, VIEW, name="layered").share_history()
    owner.update("--table", "s.i", "--row-filter", "id < 7", "--mask", "mail=last:2")
    owner.update("--table", "s.d", "--columns", "id,region,salary")
    owner.update("--rule", "--row-filter", "region = current_recipient('region')", "--mask", "salary=redact")
    owner.catalog.create_namespace("found")
    for name in "orders", "own_options", "removed", "tmp_load":
        owner.catalog.create_table(f"found.{name}", staff().schema).append(staff())
    store.cli("share", "create", "it/discovered", "s", "*:iceberg:layered:found", "--exclude", "tmp_*", "--mask", "salary=redact")
    store.cli("share", "update", "it/discovered", "--table", "s.own_options", "--row-filter", "id < 2")
    store.cli("share", "update", "it/discovered", "--remove", "s.removed")
    store.cli("share", "create", "it/viewed", "s", "it/layered/n/v")
    tokens = {"layered": owner.recipient("apac", "region=apac").token}
    for share in "discovered", "viewed":
        tokens[share] = store.cli_json("share", "token", "create", f"it/{share}")[0]["profile"]["bearerToken"]
    return tokens


def passed_second() -> str:
    """Returns a time that is after all earlier writes, and waits until it is before all later ones."""
    second = int(time.time()) + 2
    wait_for(lambda: time.time() > second + 1, "that time has passed")
    return f"{datetime.fromtimestamp(second, UTC):%FT%TZ}"


def write_window(store: Store) -> str:
    """Returns a time before the mistakes."""
    s3 = store.s3()
    s3.create_bucket(Bucket="undo")
    store.cli("admin", "recovery-window", "set", "it/undo", "365d")
    for key, body in UNDONE.items():
        s3.put_object(Bucket="undo", Key=key, Body=body)
    before = passed_second()
    s3.delete_object(Bucket="undo", Key="deleted")
    s3.put_object(Bucket="undo", Key="overwritten", Body=b"second")
    return before


def write_ldap(store: Store, slapd: Slapd) -> dict[str, list[str]]:
    """Returns an access key of each user. Both may read through their group, but one object is denied to `bob`."""
    store.cli("admin", "idp", "ldap", "add", "it", *(f"{key}={value}" for key, value in slapd.parameters().items()))
    statement = {"Effect": "Deny", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::files/parts"}
    (store.home / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    store.cli("admin", "policy", "create", "it", "no-parts", str(store.home / "policy.json"))
    store.cli("admin", "idp", "ldap", "policy", "attach", "it", "read-files", "--group", group_dn("staff"))
    store.cli("admin", "idp", "ldap", "policy", "attach", "it", "no-parts", "--user", user_dn("bob"))
    keys = {name: store.cli_json("admin", "key", "create", "it", f"ldap:{name}")[0] for name in ("ana", "bob")}
    return {name: [key["accessKey"], key["secretKey"]] for name, key in keys.items()}


def write(store: Store, slapd: Slapd) -> dict[str, Any]:
    """Returns what `contents` needs to know."""
    return {"streams": write_streams(store), "tokens": write_shares(store), "before": write_window(store), "keys": write_ldap(store, slapd)}


def read_streams(store: Store, known: dict[str, Any]) -> Iterator[str]:
    reader, s3 = Reader(store.endpoint, "streamed", known["token"], store.home), store.s3()
    yield f"retained files in S3 {sorted({outcome(s3.get_object, Bucket='streamed', Key=key) for key in known['deleted']})}"
    for table in TABLES:
        offset = version_offset(store, "streamed", table)
        for kind, query in stream_queries(table).items():
            shifted = {name: version + offset for name, version in query.items()}
            stopped, resumed = known["stopped"][f"{table} {kind}"], stream(reader, table, shifted)
            files = stopped["files"][:FILES_READ] + resumed["files"][FILES_READ:]
            yield f"stream of {table} {kind}: same table {stopped['table'] == resumed['table']}, files {files}"
        yield f"streamed.{table} now has {[row['id'] for row in reader.pandas(table)]}"


def shared_tables(reader: Reader) -> list[str]:
    return sorted(name for _, name in reader.catalog().list_tables("s"))


def read_shares(store: Store, tokens: dict[str, str]) -> Iterator[str]:
    for share, token in tokens.items():
        reader = Reader(store.endpoint, share, token, store.home)
        for table in shared_tables(reader):
            yield f"{share}.{table} has {json.dumps(reader.rows(table))}"
        if share == "discovered":
            yield from (f"{share}.{table} is refused with {reader.ask(table).status_code}" for table in ("removed", "tmp_load"))


def readable(store: Store, who: Credentials) -> Iterator[str]:
    client = Minio(store.endpoint.removeprefix("http://"), who.access_key, who.secret_key, who.session_token, False, "us-east-1")
    for bucket, key in ("files", "größe/100"), ("files", "parts"), ("undo", "overwritten"):
        try:
            client.stat_object(bucket, key)
            yield key
        except S3Error as error:
            assert error.response.status == 403, error


def contents(store: Store, known: dict[str, Any]) -> Iterator[str]:
    yield from read_streams(store, known["streams"])
    yield from read_shares(store, known["tokens"])
    for name, key in known["keys"].items():
        session = LdapIdentityProvider(store.endpoint, name, password_of(name)).retrieve()
        for kind, who in ("key", Credentials(*key)), ("session", session):
            yield f"LDAP {kind} of {name} reads {list(readable(store, who))}"
