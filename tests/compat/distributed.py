"""The part of a recorded store that needs feature level 13: masks, properties, publishing, key ranges, zones, events, a standby.

Nothing in it expires. The archive has events that no webhook has accepted, and changes that the standby lacks.
"""

import contextlib
import json
import socket
from collections.abc import Iterator
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import Any

import pyarrow as pa
from compat.governed import outcome
from deltalake import write_deltalake
from harness.receiver import Receiver
from harness.rule_readers import Reader
from harness.sites import add_standby, catalog, status, wait_current
from harness.store import Store, wait_for

# A replica's endpoint changes only by `remove` and `add`, which replace the key and the log positions that are under test.
# So the standby keeps this address. Its port is below those of `free_port` and of outgoing connections.
STANDBY_HOST, STANDBY_PORT = "127.86.61.13", 9466
# Nothing listens here. `webhook add` changes the URL and keeps the backlog.
WEBHOOK_URL = f"http://{STANDBY_HOST}:9467/events"
# The second keeps its backlog and its error.
WEBHOOKS = "jobs", "unreachable"
WEBHOOK_OPTIONS = "--tables", "--shares"
MASKS = """
email=hash photo=hash account=hash phone=redact name=first:2 card=last:4 note=constant:withheld pay=constant:1.50
born=year seen=month home.zip=null calls.element.to=hash
"""
PROPERTIES = {"north": ["tenant=a", "levels=1", "levels=2"], "south": ["tenant=b", "levels=2"], "incomplete": ["tenant=a"]}
ROW_FILTER = "tenant = current_recipient('tenant') AND level IN (current_recipient('levels'))"
PEOPLE = {"d": "delta:rules:people", "i": "iceberg:rules:n:people"}
PINNED_FILE = {"Bucket": "rules", "Key": f"people/_delta_log/{0:020}.json"}
# Shares, with their modes and tables.
PUBLISHED = {
    "pinned": ("manual", PEOPLE),
    "delayed": ("delay:1s", {"d": "delta:delta:orders", "i": "iceberg:lake:n:imported"}),
    "branch": ("ref:audited", {"i": PEOPLE["i"]}),
}
# The folders of the bucket `split`. Each is in a range of its own.
FOLDERS = "a", "m", "z"
REPORTS = """
share info it/masked · share info it/pinned · share info it/branch · share preview it/masked --as north · recipient info it/north
admin range list it/split · admin node info it 1 · admin webhook list it · admin webhook info it unreachable
admin replication status it · admin replication status other · admin replication verify it other · admin clock status it
admin usage it · admin quota list it · admin kms info it finance · admin rebuild status it
alias info it · table preview it/rules/n/people
"""


@contextlib.contextmanager
def standby_of(store: Store) -> Iterator[Store]:
    """Neither site is started. Runs on one machine take turns, so that no primary reaches the standby of another."""
    home = store.home / "standby"
    home.mkdir(exist_ok=True)
    standby = Store(home, n_drives=1, address=STANDBY_HOST, args=["--console-address", "off"])
    standby.port, standby.endpoint = STANDBY_PORT, f"http://{STANDBY_HOST}:{STANDBY_PORT}"
    with socket.socket(socket.AF_UNIX) as lock:

        def acquire() -> bool:
            try:
                lock.bind(f"\0lakeport-test-address-{STANDBY_HOST}")
            except OSError:
                return False
            return True

        wait_for(acquire, f"no other test uses {STANDBY_HOST}", 600)
        try:
            yield standby
        finally:
            store.close()
            standby.close()


def connect(store: Store, standby: Store) -> None:
    """Waits for what follows a start: the standby gets what it missed, and deliveries are tried."""
    store.cli("alias", "set", "other", standby.endpoint, standby.user, standby.password)
    wait_current(store)
    wait_for(lambda: status(standby)["standby"]["servesRecipients"], "the standby serves recipients")
    wait_for(lambda: "error" in webhook(store, "unreachable"), "a delivery has failed")


def people(*ids: int) -> pa.Table:
    return pa.Table.from_pylist([{
        "id": n, "tenant": "ab"[n % 2], "level": n % 3, "email": f"p{n // 4}@example.net", "photo": bytes([n, 255]), "account": 1000 + n,
        "phone": f"(555) 010-{n:04}", "name": f"Zoë {n}", "card": f"4111-{n:04}", "note": None if n == 2 else "private",
        "pay": Decimal(n) + Decimal("0.25"), "born": date(1968 + n, 2, 28), "seen": datetime(2020, n, 17, 23, 59, tzinfo=UTC),
        "home": {"zip": f"{n:05}", "city": f"c{n}"}, "calls": [{"to": f"p{n}", "minutes": n}],
    } for n in ids])


def append(store: Store, rows: pa.Table) -> None:
    write_deltalake("s3://rules/people", rows, mode="append", storage_options=store.storage_options())
    catalog(store, "rules").load_table("n.people").append(rows)


def create_share(store: Store, name: str, tables: dict[str, str], *options: str) -> None:
    first, *others = map(":".join, tables.items())
    store.cli("share", "create", f"it/{name}", "s", first, "--history", "on")
    for spec in others:
        store.cli("share", "update", f"it/{name}", "--add", f"s:{spec}", "--history", "on")
    store.cli("share", "update", f"it/{name}", *options)


def write_shares(store: Store) -> dict[str, str]:
    """Returns the recipients' tokens."""
    store.cli("table", "warehouse", "create", "it/rules")
    rules, first = catalog(store, "rules"), people(1, 2, 3, 4)
    rules.create_namespace("n")
    rules.create_table("n.people", first.schema)
    append(store, first)
    table = rules.load_table("n.people")
    table.manage_snapshots().create_branch(table.current_snapshot().snapshot_id, "audited").commit()
    table.append(people(9), branch="audited")
    create_share(store, "masked", PEOPLE, "--row-filter", ROW_FILTER, *(f"--mask={mask}" for mask in MASKS.split()))
    for name, (mode, tables) in PUBLISHED.items():
        create_share(store, name, tables, "--publish", mode)
    append(store, people(5, 6))
    tokens = {}
    for name, properties in PROPERTIES.items():
        shares = ["masked", *(PUBLISHED if name == "north" else ())]
        options = [f"--share={share}" for share in shares] + [f"--property={pair}" for pair in properties]
        store.cli("recipient", "create", f"it/{name}", *options)
        tokens[name] = store.cli_json("recipient", "token", "create", f"it/{name}")[0]["profile"]["bearerToken"]
    # Only this recipient's masked files are in the cache. Those of the others, and all on the standby, are computed when they are read.
    for name in PEOPLE:
        Reader(store.endpoint, "masked", tokens["north"], store.home).rows(name)
    return tokens


def wait_for_the_delay(store: Store, token: str) -> None:
    """A delay runs by the cluster time. That is stored once a minute, and after a long downtime goes on from the stored value."""
    reader = Reader(store.endpoint, "delayed", token, store.home)
    wait_for(lambda: reader.ask("i").ok, "the delay has passed")
    stored_by = datetime.now(UTC) + timedelta(seconds=65)
    wait_for(lambda: datetime.now(UTC) > stored_by, "a later cluster time is stored", 120)


def ranges(store: Store) -> list[tuple[str, int]]:
    return [(found["start"], found["group"]) for found in store.cli_json("admin", "range", "list", "it/split")[0]["ranges"]]


def write_ranges(store: Store) -> None:
    s3 = store.s3()
    s3.create_bucket(Bucket="split")
    s3.put_bucket_versioning(Bucket="split", VersioningConfiguration={"Status": "Enabled"})
    for folder in FOLDERS:
        # Two versions: inline, and in shards.
        for size in 100, 20_000:
            s3.put_object(Bucket="split", Key=f"{folder}/moved", Body=folder.encode() * size)
    [(_, home)] = ranges(store)
    for folder, group in zip(FOLDERS[1:], [group for group in (1, 2, 3) if group != home], strict=False):
        store.cli("admin", "range", "split", "it/split", "--at", folder, "--group", str(group), "--wait")
    # Its bytes are counted in another group.
    s3.copy_object(Bucket="split", Key="z/copy", CopySource="split/a/moved")


def write_events(store: Store) -> None:
    s3 = store.s3()
    (store.home / "secret").write_text("webhook-token-for-tests")
    for name in WEBHOOKS:
        store.cli("admin", "webhook", "add", "it", name, WEBHOOK_URL, "--token-file", str(store.home / "secret"), *WEBHOOK_OPTIONS)
    rule = {"Id": "csv", "QueueArn": "arn:lakeport:sqs::jobs:webhook",
            "Events": ["s3:ObjectCreated:*", "s3:ObjectRemoved:*", "s3:ObjectTagging:*"],
            "Filter": {"Key": {"FilterRules": [{"Name": "suffix", "Value": ".csv"}]}}}
    s3.put_bucket_notification_configuration(Bucket="split", NotificationConfiguration={"QueueConfigurations": [rule]})
    for folder in FOLDERS:
        s3.put_object(Bucket="split", Key=f"{folder}/é 1.csv", Body=folder.encode())
    s3.put_object(Bucket="split", Key="a/no-event.txt", Body=b"")
    s3.put_object_tagging(Bucket="split", Key="m/é 1.csv", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    s3.delete_object(Bucket="split", Key="m/é 1.csv")
    store.cli("share", "create", "it/removed", "s", f"d:{PEOPLE['d']}")
    store.cli("share", "remove", "it/removed")


def write(store: Store, standby: Store) -> dict[str, Any]:
    """Returns what `contents` needs to know, and leaves the standby stopped."""
    store.cli("admin", "node", "zone", "it", "1", "rack-a")
    tokens = write_shares(store)
    wait_for_the_delay(store, tokens["north"])
    standby.args += ["--index-groups", "2", "--zone", "rack-b"]
    standby.start()
    write_ranges(store)
    write_events(store)
    s3, deleted = store.s3(), {"Bucket": "split", "Key": "z/deleted.csv"}
    deleted["VersionId"] = s3.put_object(**deleted, Body=bytes(20_000))["VersionId"]
    add_standby(store, standby)
    wait_current(store)
    assert standby.terminate() == 0
    # These wait in the change logs.
    s3.delete_object(**deleted)
    for folder in FOLDERS:
        s3.put_object(Bucket="split", Key=f"{folder}/pending", Body=folder.encode() * 30_000)
    append(store, people(7, 8))
    return {"tokens": tokens}


def read_shares(store: Store, known: dict[str, Any]) -> Iterator[str]:
    """`Reader.rows` reads in both response formats and at the Iceberg endpoint."""
    for name, token in known["tokens"].items():
        yield f"recipient {name} has {sorted(store.cli_json('recipient', 'info', f'it/{name}')[0]['properties'].items())}"
        reader = Reader(store.endpoint, "masked", token, store.home)
        for table in PEOPLE:
            if name == "incomplete":
                yield f"recipient {name} queries masked.{table} {reader.ask(table).status_code}"
            else:
                yield f"recipient {name} reads masked.{table} {json.dumps(reader.rows(table), default=str)}"
    for share, (_, tables) in PUBLISHED.items():
        reader = Reader(store.endpoint, share, known["tokens"]["north"], store.home)
        yield f"share {share} publishes {store.cli_json('share', 'info', f'it/{share}')[0]['publish']}"
        for table in tables:
            offset = version_offset(store, share, table)
            version = int(reader.ask(table, "version").headers["delta-table-version"]) - offset
            ids = [row["id"] for row in reader.pandas(table)]
            statuses = {asked: reader.ask(table, version=offset + asked).status_code for asked in (version, version + 1)}
            yield f"published {share}.{table} version {version} ids {ids} queries by version {statuses}"


def version_offset(store: Store, share: str, table: str) -> int:
    """Recipients' version numbers jump by this when a store is restored."""
    tables = [one for schema in store.cli_json("share", "info", f"it/{share}")[0]["schemas"] for one in schema["tables"]]
    return int(next(one for one in tables if one["name"] == table).get("versionOffset", 0))


def read_ranges(store: Store) -> Iterator[str]:
    s3 = store.s3()
    yield f"ranges of split {ranges(store)}"
    yield f"conditional write {outcome(s3.put_object, Bucket='split', Key='z/moved', IfNoneMatch='*')}"
    for options in {}, {"Delimiter": "/"}, {"StartAfter": "m/moved"}:
        found = s3.get_paginator("list_objects_v2").paginate(Bucket="split", PaginationConfig={"PageSize": 2}, **options)
        yield f"pages of split {options} {list(found.search('[Contents[].Key, CommonPrefixes[].Prefix][]'))}"


def read_site(store: Store) -> Iterator[str]:
    found = status(store)
    yield f"role {found['role']} epoch {found['epoch']} replicas {[(one['name'], one['endpoint']) for one in found['replicas']]}"
    node = store.cli_json("admin", "node", "info", "it", "1")[0]
    yield f"zone {node.get('zone')} of {store.health().get('zones', {}).get('names')}"
    rules = store.s3().get_bucket_notification_configuration(Bucket="split")["QueueConfigurations"]
    yield f"notification rules {json.dumps(rules, sort_keys=True)}"
    for name in WEBHOOKS:
        found = webhook(store, name)
        yield f"webhook {' '.join(str(found[field]) for field in ('arn', 'origin', 'tables', 'shares', 'dropped'))}"


def contents(store: Store, known: dict[str, Any]) -> Iterator[str]:
    """Of either site."""
    yield from read_shares(store, known)
    yield from read_ranges(store)
    yield from read_site(store)


def webhook(store: Store, name: str) -> dict[str, Any]:
    return dict(store.cli_json("admin", "webhook", "info", "it", name)[0])


@contextlib.contextmanager
def receiving(store: Store) -> Iterator[Receiver]:
    """Points the webhook `jobs` at a receiver for a while."""
    with contextlib.closing(Receiver()) as receiver:
        store.cli("admin", "webhook", "add", "it", "jobs", receiver.url, *WEBHOOK_OPTIONS)
        try:
            yield receiver
        finally:
            store.cli("admin", "webhook", "add", "it", "jobs", WEBHOOK_URL, *WEBHOOK_OPTIONS)


def events(store: Store, receiver: Receiver) -> list[str]:
    """All events, by subject and then in the order of their first arrival. The audit table's are left out: it goes on growing."""
    wait_for(lambda: webhook(store, "jobs")["backlog"] == 0, "all events are delivered")
    lines = {}
    for record in receiver.records:
        if "s3" in record:
            fields = record["s3"]["object"] | {"rule": record["s3"]["configurationId"]}
            subject, names = f"{record['s3']['bucket']['name']}/{fields['key']}", "rule size eTag versionId sequencer"
        else:
            fields = (record.get("table") or record["share"]) | {"sequencer": record["sequencer"]}
            subject, names = fields.get("location", "shares"), "share format name version snapshotId sequencer"
        if not subject.startswith("s3://system/"):
            values = " ".join(f"{name}={fields[name]}" for name in names.split() if name in fields)
            lines[f"event {subject} {record['eventName']} {record['eventTime']} {values}"] = subject
    return sorted(lines, key=lines.__getitem__)
