"""What a store holds in a fault test, and the proof that all of it is still right, byte by byte."""

import concurrent.futures
import functools
import json
import random
import urllib.error
import urllib.parse
import urllib.request

import pyarrow as pa
import pyarrow.parquet as pq
from botocore.exceptions import ClientError
from deltalake import write_deltalake

SIZES = [0, 1, 4 << 10, 16 << 10, (16 << 10) + 1, 100_000, 1 << 20, 17 << 20]
BUCKET, VERSIONED = "plain", "versioned"
PART = 5 << 20


def body_of(name, size):
    return random.Random(name).randbytes(size)


@functools.cache
def shared_texts():
    """The column `text` of the shared table, by `id`."""
    chance = random.Random(0)
    return {n: chance.randbytes(8).hex() for n in range(60_000)}


class Content:
    def __init__(self, store, n_small=60):
        self.store, self.n_small = store, n_small
        self.objects, self.versions, self.markers = {}, {}, []

    # ---- writing

    def fill(self):
        s3 = self.store.s3()
        s3.create_bucket(Bucket=BUCKET)
        s3.create_bucket(Bucket=VERSIONED)
        s3.put_bucket_versioning(Bucket=VERSIONED, VersioningConfiguration={"Status": "Enabled"})
        for size in SIZES:
            self.put(f"size/{size}", size, s3)
        for n in range(self.n_small):
            self.put(f"small/{n:04}", random.Random(n).randrange(40_000), s3)
        self.put_multipart("multipart/three", [PART, PART + 12_345, 777])
        for n in range(3):
            for size in (10, 50_000, 2 << 20):
                key, body = f"v/{size}", body_of(f"v/{size}/{n}", size)
                made = s3.put_object(Bucket=VERSIONED, Key=key, Body=body)
                self.versions[key, made["VersionId"]] = body
        s3.delete_object(Bucket=VERSIONED, Key="v/10")
        self.markers.append("v/10")
        self.share()
        return self

    def put(self, key, size, s3=None):
        body = body_of(key, size)
        (s3 or self.store.s3()).put_object(Bucket=BUCKET, Key=key, Body=body)
        self.objects[key] = body

    def put_multipart(self, key, sizes):
        s3 = self.store.s3()
        upload = s3.create_multipart_upload(Bucket=BUCKET, Key=key)["UploadId"]
        parts, whole = [], b""
        for number, size in enumerate(sizes, 1):
            body = body_of(f"{key}/{number}", size)
            made = s3.upload_part(Bucket=BUCKET, Key=key, UploadId=upload, PartNumber=number, Body=body)
            parts.append({"PartNumber": number, "ETag": made["ETag"]})
            whole += body
        s3.complete_multipart_upload(Bucket=BUCKET, Key=key, UploadId=upload, MultipartUpload={"Parts": parts})
        self.objects[key] = whole

    def share(self):
        options = self.store.storage_options()
        for n in range(3):
            ids = range(n * 20_000, (n + 1) * 20_000)
            rows = pa.table({"id": ids, "text": [shared_texts()[i] for i in ids]})
            write_deltalake(f"s3://{BUCKET}/table", rows, mode="append", storage_options=options)
        self.store.cli("table", "share", "create", "it/faults", "s", f"t:delta:{BUCKET}:table")
        made = self.store.cli_json("table", "share", "token", "create", "it/faults")[0]
        self.profile = made["profile"]

    # ---- reading

    def check(self):
        """Everything, or an assertion that says what is wrong."""
        s3 = self.store.s3(max_pool_connections=4)
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            faults = [f for f in pool.map(lambda item: self.wrong(s3, *item), self.items()) if f]
        assert not faults, "\n".join(faults[:20])
        self.check_lists(s3)
        self.check_share()

    def items(self):
        for key, body in self.objects.items():
            yield BUCKET, key, None, body
        for (key, version), body in self.versions.items():
            yield VERSIONED, key, version, body

    def wrong(self, s3, bucket, key, version, body):
        which = {"Bucket": bucket, "Key": key} | ({"VersionId": version} if version else {})
        try:
            found = s3.get_object(**which)["Body"].read()
            if found != body:
                return f"{bucket}/{key} {version}: {len(found)} bytes are not the {len(body)} that were written"
            if len(body) > 1:
                chance = random.Random()
                first = chance.randrange(len(body))
                last = min(len(body) - 1, first + chance.randrange(3 << 20))
                found = s3.get_object(**which, Range=f"bytes={first}-{last}")["Body"].read()
                if found != body[first:last + 1]:
                    return f"{bucket}/{key} {version}: wrong range {first}-{last}"
        except Exception as e:
            return f"{bucket}/{key} {version}: {e!r}"
        return None

    def check_lists(self, s3):
        pages = s3.get_paginator("list_objects_v2").paginate(Bucket=BUCKET)
        listed = {o["Key"] for page in pages for o in page.get("Contents", []) if not o["Key"].startswith("table/")}
        assert listed == set(self.objects), listed ^ set(self.objects)
        page = s3.list_object_versions(Bucket=VERSIONED)
        assert {(v["Key"], v["VersionId"]) for v in page["Versions"]} == set(self.versions)
        assert [m["Key"] for m in page["DeleteMarkers"]] == self.markers
        for key in self.markers:
            try:
                s3.head_object(Bucket=VERSIONED, Key=key)
                raise AssertionError(f"{key} is deleted and was found")
            except ClientError as e:
                assert e.response["ResponseMetadata"]["HTTPStatusCode"] == 404

    def sharing(self, path, **options):
        """A request to the sharing door: of the profile, or of the node of a cluster that is asked now."""
        endpoint = self.profile["endpoint"].rstrip("/")
        if hasattr(self.store, "cluster"):
            endpoint = self.store.endpoint + urllib.parse.urlsplit(endpoint).path
        headers = {"Authorization": f"Bearer {self.profile['bearerToken']}", "Content-Type": "application/json"}
        return urllib.request.Request(endpoint + path, headers=headers, **options)

    def can_share(self, node):
        """Whether a node takes the token."""
        self.store = node
        try:
            return urllib.request.urlopen(self.sharing("/shares"), timeout=5).status == 200
        except urllib.error.HTTPError as e:
            assert e.code == 401, e.code
            return False

    def check_share(self):
        """The shared table as a recipient reads it, without a client's retries and caches."""
        ask = self.sharing("/shares/faults/schemas/s/tables/t/query", data=b"{}")
        lines = [json.loads(line) for line in urllib.request.urlopen(ask, timeout=60).read().splitlines()]
        found = {}
        for line in lines:
            if "file" in line:
                data = urllib.request.urlopen(line["file"]["url"], timeout=60).read()
                rows = pq.read_table(pa.BufferReader(data)).to_pydict()
                found.update(zip(rows["id"], rows["text"]))
        right = shared_texts()
        assert found == right, f"{len(found)} rows, {sum(found.get(k) == v for k, v in right.items())} of them right"

    # ---- damage

    def damage(self, drive, n, seed, folders=("data",)):
        """Flips `n` random bits in each of a drive's files below `folders`, where they hold something."""
        chance, flipped = random.Random(seed), 0
        for folder in folders:
            for file in sorted((drive / "lakeport" / folder).rglob("*")):
                # Both copies of a superblock, full of wrong bits, are no rot but a dead drive.
                if not file.is_file() or file.name.startswith("superblock"):
                    continue
                used = used_bytes(file)
                with open(file, "r+b") as f:
                    for _ in range(min(n, used)):
                        at = chance.randrange(used)
                        f.seek(at)
                        old = f.read(1)[0]
                        f.seek(at)
                        f.write(bytes([old ^ 1 << chance.randrange(8)]))
                        flipped += 1
        return flipped


def used_bytes(file):
    """Where a preallocated file ends to hold anything but zeroes."""
    size, step = file.stat().st_size, 1 << 20
    with open(file, "rb") as f:
        end = (size + step - 1) // step * step
        while end > 0:
            end -= step
            f.seek(end)
            if f.read(step).strip(b"\0"):
                return min(size, end + step)
    return 0
