"""The part of a recorded store that needs feature level 10: encryption, Object Lock, bucket settings, recipients, filters, audit.

Nothing in it expires, and reading it changes nothing but the audit log.
"""

import hashlib
import json
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from typing import Any

import delta_sharing
import pyarrow as pa
import requests
from botocore.exceptions import ClientError
from deltalake import DeltaTable, write_deltalake
from harness.store import Store, wait_for
from pyiceberg.catalog import load_catalog

# Buckets that are read here and not object by object: one needs a customer's key, and the audit table grows.
BUCKETS = "secret", "system"
# The longest that a node keeps its audit records.
AUDIT_DAYS = 3660
CUSTOMER = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": b"k" * 32}
ENCRYPTION: dict[str, dict[str, Any]] = {
    "s3": {"ServerSideEncryption": "AES256"},
    "kms": {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "finance"},
    "customer": CUSTOMER,
}
FAR = datetime(2200, 1, 1, tzinfo=UTC)
LOCKS: dict[str, dict[str, Any]] = {
    "compliance": {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": FAR},
    "governance": {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": FAR},
    "held": {"ObjectLockLegalHoldStatus": "ON"},
}
MEMBER_KEY, MEMBER_SECRET = "member-key", "member-secret-for-tests"
# Tables of the share `views`, with their options.
VIEWS = {
    "filtered:delta:secret:staff": ["--columns", "id,name", "--row-filter", "salary < 300 AND name IS NOT NULL", "--history", "on"],
    "partition:delta:delta:orders": ["--partition-filter", "region = 'us'", "--history", "off"],
    "rewritten:uniform:lake:n:people": ["--rewrite", "on", "--history", "on", "--exempt", "on"],
    "imported_iceberg:uniform:lake:n:imported": ["--row-filter", "id IN (1, 3)", "--history", "on"],
    "imported_delta:delta:delta:imported": ["--start-version", "current", "--delete-protection", "on", "--exempt", "on"],
}
REPORTS = """
admin group list it · admin group get it analysts · admin kms list it · admin quota get it/ruled · admin audit status it
admin audit search it --action admin:CreateUser · recipient list it · recipient info it/acme · recipient token list it/acme
table share info it/views · table share activity it/views --since 3660d · admin lifecycle dry-run it/ruled
"""


def write_encrypted(store: Store) -> None:
    s3 = store.s3()
    s3.create_bucket(Bucket="secret")
    store.cli("admin", "kms", "create", "it", "finance")
    for kind, headers in ENCRYPTION.items():
        # Inline, and in shards. Ciphertext does not compress, so only one object has two blocks.
        for size in 100, 66_000 if kind == "s3" else 17_000:
            s3.put_object(Bucket="secret", Key=f"{kind}/{size}", Body=hashlib.shake_128(kind.encode()).digest(size), **headers)
        at = {"Bucket": "secret", "Key": f"{kind}/parts"}
        upload = at | {"UploadId": s3.create_multipart_upload(**at, **headers)["UploadId"]}
        part = s3.upload_part(**upload, PartNumber=1, Body=kind.encode() * 50, **(CUSTOMER if kind == "customer" else {}))
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]})
    store.cli("admin", "kms", "rotate", "it", "finance")
    default = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
    s3.put_bucket_encryption(Bucket="secret", ServerSideEncryptionConfiguration=default)


def write_rules(store: Store) -> None:
    s3 = store.s3()
    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    for key, lock in LOCKS.items():
        s3.put_object(Bucket="locked", Key=key, Body=key.encode(), **lock)
    default = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 7}}}
    s3.put_object_lock_configuration(Bucket="locked", ObjectLockConfiguration=default)

    store.cli("admin", "user", "create", "it", "member")
    s3.create_bucket(Bucket="ruled")
    for key in "public/k", "team/k", "team/private":
        s3.put_object(Bucket="ruled", Key=key, Body=bytes(300))
    store.cli("admin", "quota", "set", "it/ruled", "1000")
    # The enabled rules match no object.
    s3.put_bucket_lifecycle_configuration(Bucket="ruled", LifecycleConfiguration={"Rules": [
        {"ID": "logs", "Status": "Enabled", "Filter": {"Prefix": "logs/"}, "Expiration": {"Days": 30},
         "NoncurrentVersionExpiration": {"NoncurrentDays": 7, "NewerNoncurrentVersions": 2},
         "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}},
        {"ID": "tagged", "Status": "Enabled", "Expiration": {"Date": datetime(2020, 1, 1, tzinfo=UTC)},
         "Filter": {"And": {"Tags": [{"Key": "temporary", "Value": "yes"}], "ObjectSizeGreaterThan": 10}}},
        {"ID": "off", "Status": "Disabled", "Filter": {"Prefix": ""}, "Expiration": {"Days": 1}},
    ]})
    cors = {"AllowedOrigins": ["https://app.example"], "AllowedMethods": ["GET"]}
    s3.put_bucket_cors(Bucket="ruled", CORSConfiguration={"CORSRules": [cors]})
    s3.put_bucket_policy(Bucket="ruled", Policy=json.dumps({"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::ruled/public/*"},
        {"Effect": "Deny", "Principal": {"AWS": "member"}, "Action": "s3:GetObject", "Resource": "arn:aws:s3:::ruled/team/private"},
    ]}))
    (store.home / "secret").write_text(MEMBER_SECRET)
    store.cli("admin", "key", "create", "it", "member", "--access-key", MEMBER_KEY, "--secret-file", str(store.home / "secret"))
    store.cli("admin", "group", "create", "it", "analysts", "--policy", "readonly", "--add", "member")


def write_recipients(store: Store) -> dict[str, Any]:
    """Returns their profiles."""
    staff = pa.table({"id": [1, 2, 3, 4], "name": ["Ann", None, "Cy", "Di"], "salary": [100, 200, 250, 400]})
    write_deltalake("s3://secret/staff", staff, storage_options=store.storage_options())
    (store.home / "rows.csv").write_text("id,note\n1,one\n2,two\n3,\n")
    store.cli("table", "import", str(store.home / "rows.csv"), "it/lake/n/imported")
    store.cli("table", "import", str(store.home / "rows.csv"), "it/delta/imported", "--format", "delta")
    for n, (spec, options) in enumerate(VIEWS.items()):
        store.cli("table", "share", *(["update", "it/views", "--add", f"s:{spec}"] if n else ["create", "it/views", "s", spec]), *options)
    store.cli("recipient", "create", "it/acme", "--share", "views", "--allow-address", "127.0.0.0/8", "--max-concurrency", "50")
    store.cli("recipient", "create", "it/elsewhere", "--share", "views", "--allow-address", "203.0.113.0/24")
    store.cli("recipient", "create", "it/suspended", "--share", "views")
    kinds = [("acme", "bearer"), ("acme", "oauth"), ("elsewhere", "bearer"), ("suspended", "bearer")]
    tokens = {f"{name} {kind}": store.cli_json("recipient", "token", "create", f"it/{name}", "--type", kind)[0] for name, kind in kinds}
    tokens["acme removed"] = store.cli_json("recipient", "token", "create", "it/acme")[0]
    store.cli("recipient", "token", "remove", "it/acme", tokens["acme removed"]["tokenId"])
    store.cli("recipient", "suspend", "it/suspended")
    return {name: json.loads(json.dumps(token["profile"]).replace(store.endpoint, "ENDPOINT")) for name, token in tokens.items()}


def write(store: Store) -> dict[str, Any]:
    """Returns what `contents` needs to know."""
    write_encrypted(store)
    write_rules(store)
    profiles = write_recipients(store)
    # Fills the cache of rewritten files, and the audit log with each kind of event.
    list(read_shares(store, profiles))
    list(read_rules(store))
    settings = {"retention": f"{AUDIT_DAYS}d", "table_retention": "off", "table": "system/access/audit", "table_interval": "1s"}
    for name, value in settings.items():
        store.cli("admin", "config", "set", "it", f"audit.{name}", value)
    records = audit_records(store)
    wait_for(lambda: {record["id"] for record in records} <= {row["id"] for row in audit_rows(store)}, "the audit table is complete")
    first_of_kind = {(record["event"], record["api"], record["outcome"]): record["id"] for record in records}
    return {"profiles": profiles, "audit": sorted(first_of_kind.values()), "time": records[-1]["time"]}


def outcome(call: Callable[..., Any], **arguments: Any) -> str:
    try:
        call(**arguments)
    except ClientError as error:
        return str(error.response["Error"]["Code"])
    return "allowed"


def read_encrypted(store: Store) -> Iterator[str]:
    s3 = store.s3()
    for kind in ENCRYPTION:
        for key in (item["Key"] for item in s3.list_objects_v2(Bucket="secret", Prefix=f"{kind}/")["Contents"]):
            found = s3.get_object(Bucket="secret", Key=key, **(CUSTOMER if kind == "customer" else {}))
            how = [found.get(name) for name in ("ServerSideEncryption", "SSEKMSKeyId", "SSECustomerAlgorithm")]
            yield f"encrypted {key} {found['ETag']} {hashlib.sha256(found['Body'].read()).hexdigest()[:16]} {how}"
    yield f"without the customer's key {outcome(s3.get_object, Bucket='secret', Key='customer/100')}"
    yield f"default encryption {s3.get_bucket_encryption(Bucket='secret')['ServerSideEncryptionConfiguration']}"
    yield f"master keys {[(key['name'], key['version']) for key in store.cli_json('admin', 'kms', 'list', 'it')]}"


def read_rules(store: Store) -> Iterator[str]:
    s3 = store.s3()
    for key in LOCKS:
        found = s3.head_object(Bucket="locked", Key=key)
        lock = {name: str(value) for name, value in sorted(found.items()) if name.startswith("ObjectLock")}
        yield f"lock {key} {lock} delete {outcome(s3.delete_object, Bucket='locked', Key=key, VersionId=found['VersionId'])}"
    yield f"default retention {s3.get_object_lock_configuration(Bucket='locked')['ObjectLockConfiguration']}"
    for rule in s3.get_bucket_lifecycle_configuration(Bucket="ruled")["Rules"]:
        yield f"lifecycle {json.dumps(rule, default=str, sort_keys=True)}"
    yield f"cors {s3.get_bucket_cors(Bucket='ruled')['CORSRules']}"
    yield f"bucket policy {json.loads(s3.get_bucket_policy(Bucket='ruled')['Policy'])}"
    yield f"write beyond the quota {outcome(s3.put_object, Bucket='ruled', Key='more', Body=bytes(101))}"
    group = store.cli_json("admin", "group", "get", "it", "analysts")[0]
    yield f"group {group['members']} {group['policies']}"
    member = store.s3(credentials=(MEMBER_KEY, MEMBER_SECRET))
    for key in "public/k", "team/k", "team/private":
        anonymous = requests.get(f"{store.endpoint}/ruled/{key}", timeout=60).status_code
        yield f"get {key} member {outcome(member.get_object, Bucket='ruled', Key=key)} anonymous {anonymous}"


def read_shares(store: Store, profiles: dict[str, Any]) -> Iterator[str]:
    for name, profile in profiles.items():
        path = store.home / f"{name}.share"
        path.write_text(json.dumps(profile).replace("ENDPOINT", store.endpoint))
        if "bearerToken" in profile:
            headers = {"Authorization": f"Bearer {profile['bearerToken']}"}
            response = requests.get(f"{store.endpoint}/_delta-sharing/v1/shares", headers=headers, timeout=60)
            yield f"recipient {name} {response.status_code} {[share['name'] for share in response.json().get('items', [])]}"
    for name, table in [*(("acme bearer", spec.partition(":")[0]) for spec in VIEWS), ("acme oauth", "filtered")]:
        frame = delta_sharing.load_as_pandas(f"{store.home / name}.share#views.s.{table}")
        yield f"recipient {name} reads {table} {frame.sort_values('id').to_json(orient='records')}"
    staff = DeltaTable("s3://secret/staff", storage_options=store.storage_options())
    yield f"encrypted table {staff.to_pyarrow_table().sort_by('id').to_pylist()}"


def audit_records(store: Store) -> list[dict[str, Any]]:
    """What the node keeps, newest first."""
    return [line for line in store.cli_json("admin", "audit", "search", "it", "--limit", "0") if line["kind"] == "AuditRecord"]


def audit_rows(store: Store) -> list[dict[str, Any]]:
    if store.cli("table", "show", "it/system/access/audit", check=False).returncode:
        return []
    credential = f"{store.user}:{store.password}"
    catalog = load_catalog("system", type="rest", uri=f"{store.endpoint}/_iceberg", warehouse="system", credential=credential)
    return list(catalog.load_table("access.audit").scan().to_arrow().sort_by("id").to_pylist())


def contents(store: Store, known: dict[str, Any]) -> Iterator[str]:
    yield from read_encrypted(store)
    yield from read_rules(store)
    yield from read_shares(store, known["profiles"])
    for row in audit_rows(store):
        if row["id"] in known["audit"]:
            yield "audit " + " ".join(str(row[column]) for column in ("id", "event", "action", "outcome", "principal", "recipient", "path"))
