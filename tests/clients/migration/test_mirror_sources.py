"""The copy engine against sources that fail, damage bytes, or want their own region and credentials. The source is a real MinIO."""

import hashlib
import json
import random
import subprocess
import threading
import uuid
from collections import Counter
from urllib.parse import quote

import boto3
import pytest
from harness.last_release import OLD_OR_PRESENT
from harness.s3_front import S3Front, cut, flipped, s3_error, with_headers
from harness.store import BINARY, Store, wait_for
from minio_server import KMS_KEY, ROOT, Minio

pytestmark = [pytest.mark.needs("mc"), pytest.mark.needs("minio")]
REGION = "eu-west-1"
MIB = 1 << 20
SCHEMA = json.dumps({"type": "struct", "fields": [{"name": "id", "type": "long", "nullable": True, "metadata": {}}]})


def noise(size):
    return random.Random(size).randbytes(size)


@pytest.fixture(scope="module")
def stores(tmp_path_factory):
    minio, store = Minio(tmp_path_factory.mktemp("minio"), REGION), Store(tmp_path_factory.mktemp("store"), n_drives=1).start()
    try:
        minio.wait_ready()
        yield minio, store
    finally:
        minio.close()
        store.close()


class Copy:
    """The Delta table `t` in MinIO, and its mirror. Each store is behind a proxy. The mirror never parses the data files."""

    def __init__(self, minio, store, front, target):
        self.minio, self.store, self.front, self.target = minio, store, front, target
        self.bucket, self.old, self.new = f"b{uuid.uuid4().hex[:10]}", minio.s3(), store.s3()
        self.old.create_bucket(Bucket=self.bucket, CreateBucketConfiguration={"LocationConstraint": REGION})
        self.new.create_bucket(Bucket=self.bucket)
        self.files, self.version = {}, 0
        self.command = ["table", "mirror", f"old/{self.bucket}/t", f"new/{self.bucket}/t", "--json"]
        self.alias("--region", REGION)
        store.cli("alias", "set", "new", target.endpoint, "minioadmin", "minioadmin", "--no-check")

    def alias(self, *options, keys=ROOT):
        self.store.cli("alias", "set", "old", self.front.endpoint, *keys, "--no-check", *options)

    def put(self, name, body, parts=(), **options):
        """Uploads a file, in parts of these sizes and a last one."""
        place = {"Bucket": self.bucket, "Key": f"t/{name}"}
        self.files[name] = body
        if not parts:
            return self.old.put_object(**place, Body=body, **options)
        place["UploadId"] = self.old.create_multipart_upload(**place, **options)["UploadId"]
        done = []
        for number, size in enumerate([*parts, len(body)], 1):
            part = self.old.upload_part(**place, PartNumber=number, Body=body[:size], **options)
            done.append({"PartNumber": number} | {name: value for name, value in part.items() if name.startswith(("ETag", "Checksum"))})
            body = body[size:]
        return self.old.complete_multipart_upload(**place, MultipartUpload={"Parts": done})

    def commit(self, *names):
        """Adds files to the table. Those that were not uploaded yet get a few bytes."""
        for name in set(names) - set(self.files):
            self.put(name, name.encode() * 10)
        metadata = {"id": str(uuid.uuid4()), "format": {"provider": "parquet", "options": {}}, "schemaString": SCHEMA,
                    "partitionColumns": [], "configuration": {}}
        actions = [] if self.version else [{"protocol": {"minReaderVersion": 1, "minWriterVersion": 2}}, {"metaData": metadata}]
        actions += [{"add": {"path": quote(name), "size": len(self.files[name]), "partitionValues": {}, "modificationTime": 1,
                             "dataChange": True}} for name in names]
        self.put(f"_delta_log/{self.version:020}.json", "".join(json.dumps(one) + "\n" for one in actions).encode())
        self.version += 1

    def run(self, *options, code=0):
        """Returns the error of the table, or of the command."""
        self.front.requests.clear()
        self.target.requests.clear()
        done = self.store.cli(*self.command, *options, check=False)
        output = done.stdout + done.stderr
        assert done.returncode == code and "not Lakeport" not in output, output
        lines = [json.loads(line) for line in output.splitlines() if line.startswith("{")]
        return next((line["error"] for line in lines if line.get("error")), None)

    def copied(self):
        keys = [one["Key"] for one in self.new.list_objects_v2(Bucket=self.bucket).get("Contents", [])]
        return {key.removeprefix("t/"): self.new.get_object(Bucket=self.bucket, Key=key)["Body"].read() for key in keys}

    def is_exact(self):
        return self.copied() == self.files

    def damage(self, ending, change=flipped, times=1):
        """Changes the next responses that have bytes of a file."""
        left = iter(range(times))
        checked = self.front.edit

        def edit(seen, response):
            is_hit = seen.method == "GET" and seen.path.endswith(ending) and next(left, None) is not None
            return checked(seen, change(response) if is_hit else response)

        self.front.edit = edit

    def without_checksums(self, **headers):
        """Leaves the ETag as all that a download can be verified by. boto3 uploads with a CRC32."""
        absent = dict.fromkeys(["x-amz-checksum-crc32", "x-amz-checksum-type"])
        self.front.edit = lambda seen, response: with_headers(response, absent | headers) if seen.path.endswith(".parquet") else response


@pytest.fixture
def it(stores, tmp_path):
    minio, store = stores
    with S3Front(tmp_path, minio.endpoint) as front, S3Front(tmp_path, store.endpoint) as target:
        yield Copy(minio, store, front, target)


def numbered(count, start=0):
    return [f"{n:03}.parquet" for n in range(start, start + count)]


@pytest.mark.ci
def test_every_kind_of_request_is_retried(it):
    """First each request to the source fails once, and each upload. Then each response of the source breaks off once."""
    it.commit(*numbered(3))
    tries = Counter()

    def count(seen):
        tries[seen.headers["amz-sdk-invocation-id"]] += 1
        return tries[seen.headers["amz-sdk-invocation-id"]]

    it.front.fault = lambda seen: s3_error(500, "InternalError") if count(seen) == 1 else None
    it.target.fault = lambda seen: s3_error(503, "SlowDown") if seen.method == "PUT" and count(seen) == 1 else None
    it.run()
    assert it.is_exact() and set(tries.values()) == {2}
    it.commit(*numbered(3, start=3))
    it.front.fault = lambda _: None
    it.front.edit = lambda seen, response: cut(response) if seen.method == "GET" and count(seen) == 1 else response
    it.run()
    assert it.is_exact() and it.front.count("GET", "005.parquet") == 2
    assert all("range" in seen.headers for seen in [one for one in it.front.requests if one.path.endswith("005.parquet")][1:])


def test_a_source_that_fails_one_request_in_twenty(it):
    for start in range(0, 120, 20):
        it.commit(*numbered(20, start))
    it.front.error_rate = it.front.break_rate = it.target.error_rate = 0.025
    it.run()
    assert it.is_exact() and it.front.n_faults > 3


@pytest.mark.ci
def test_a_new_file_costs_two_requests_and_a_resume_none(it):
    it.put("large.parquet", noise(17 * MIB))
    it.commit(*numbered(20), "large.parquet")
    it.front.fault = lambda seen: s3_error(403, "AccessDenied") if seen.path.endswith(("003.parquet", "007.parquet")) else None
    error = it.run(code=9)
    assert all(text in error["message"] for text in (it.front.endpoint, "003.parquet", "007.parquet", "AccessDenied")), error
    assert "s3:GetObject" in error["remedy"]
    assert set(it.copied()) == {*numbered(20), "large.parquet"} - {"003.parquet", "007.parquet"}, "the other files go on"
    assert (it.front.count(ending="000.parquet"), it.target.count(ending="000.parquet")) == (1, 1)
    it.front.fault = lambda _: None
    it.run()
    assert it.is_exact()
    assert (it.front.count(ending=".parquet"), it.target.count("PUT", ".parquet")) == (2, 2)
    assert it.target.count("HEAD", ".parquet") == it.target.count("HEAD", "large.parquet") == 1, "only its ETag differs"


@pytest.mark.parametrize("status, code, tries", [(500, "InternalError", 6), (503, "SlowDown", 13), (501, "NotImplemented", 1)])
def test_a_source_that_keeps_failing_is_given_up(it, status, code, tries):
    it.commit(*numbered(100))
    it.front.fault = lambda seen: s3_error(status, code) if seen.path.endswith(".parquet") else None
    error = it.run("--parallel=16", code=9)
    assert error["code"] == code and it.front.endpoint in error["message"] and ".parquet" in error["message"]
    assert max(it.front.count(ending=name) for name in numbered(100)) == tries and not it.front.count(ending="099.parquet")


def test_a_request_without_a_response_is_sent_again(it):
    it.commit("a.parquet")
    is_over = threading.Event()

    def hang(seen):
        if seen.path.endswith("a.parquet") and it.front.count(ending="a.parquet") == 1:
            is_over.wait()

    it.front.fault = hang
    try:
        it.run()
    finally:
        is_over.set()
    assert it.is_exact() and it.front.count(ending="a.parquet") == 2


def test_a_source_that_is_down_is_named(it):
    it.commit("a.parquet")
    it.front.respond = lambda _: None
    error = it.run(code=3)
    assert error["code"] == "Unreachable" and it.front.endpoint in error["message"] and it.bucket in error["message"]


@pytest.mark.ci
@pytest.mark.parametrize("ending", ["000.parquet", ".json"])
def test_a_damaged_download_is_repeated_and_never_kept(it, ending):
    it.commit("first.parquet")
    it.run()
    before = it.copied()
    it.commit("000.parquet")
    it.without_checksums()
    ending = f"{1:020}.json" if ending == ".json" else ending
    it.damage(ending, times=5)
    error = it.run(code=9)
    assert error["code"] == "DamagedDownload" and ending in error["message"] and it.copied() == before
    it.run()
    assert it.is_exact()


@pytest.mark.parametrize("size, options", [
    (1000, {"ChecksumAlgorithm": "SHA256", "ServerSideEncryption": "aws:kms", "SSEKMSKeyId": KMS_KEY}),
    (1000, {"ServerSideEncryption": "AES256"}),
    (20 * MIB, {}),
    (20 * MIB, {"ChecksumAlgorithm": "SHA256"}),
    (12 * MIB, {"parts": [5 * MIB, 5 * MIB]}),
    (20 * MIB, {"parts": [5 * MIB, 9 * MIB]}),
    (20 * MIB, {"parts": [8 * MIB, 8 * MIB], "ChecksumAlgorithm": "SHA256"}),
], ids=["kms", "sse-s3", "large-md5", "large-checksum", "parts", "uneven-parts", "composite"])
def test_whatever_the_source_states_finds_damage(it, size, options):
    it.put("a.parquet", noise(size), **options)
    it.commit("a.parquet")
    it.without_checksums(**({"etag": '"opaque"'} if "ChecksumAlgorithm" in options and size < MIB else {}))
    it.damage("a.parquet")
    it.run("--allow-unencrypted")
    assert it.is_exact()
    assert it.front.count("GET", "a.parquet") == (2 if size < 16 * MIB else 4), "the second download is verified"


def test_a_damaged_large_file_leaves_nothing(it):
    it.put("a.parquet", noise(20 * MIB))
    it.commit("a.parquet")
    it.damage("a.parquet", times=100)
    assert it.run(code=9)["code"] == "DamagedDownload"
    assert not it.copied() and "Uploads" not in it.new.list_multipart_uploads(Bucket=it.bucket)


def test_etags_that_only_look_like_md5s(it):
    false = hashlib.md5(b"other").hexdigest()
    it.commit("a.parquet")
    it.without_checksums(etag=f'"{false}-1"')
    it.run()
    it.commit("b.parquet")
    it.without_checksums(etag=f'"{false}"')
    assert "--opaque-etags" in it.run(code=9)["remedy"]
    it.alias("--opaque-etags")
    it.run()
    assert it.is_exact()


@pytest.mark.parametrize("size", [10, 12 * MIB, 17 * MIB])
def test_only_the_mirrors_own_files_are_replaced(it, size):
    it.commit("a.parquet")
    it.run()
    it.put("a.parquet", noise(size))
    it.commit("a.parquet")
    it.run()
    assert it.is_exact()
    it.commit("a.parquet")
    it.run()
    assert it.is_exact()
    it.new.put_object(Bucket=it.bucket, Key="t/b.parquet", Body=b"local")
    it.put("b.parquet", noise(size))
    it.commit("b.parquet")
    assert it.run(code=9)["code"] == "LocalWrite" and it.copied()["b.parquet"] == b"local"


def test_a_first_copy_that_the_last_release_began_is_resumed(it):
    it.put("in-parts.parquet", noise(6 * MIB), parts=[5 * MIB])
    it.commit("a.parquet", "in-parts.parquet", "late.parquet")
    it.front.hidden = {"late.parquet"}
    subprocess.run([OLD_OR_PRESENT, *it.command, "--source-region", REGION], env=it.store.env, capture_output=True, check=False)
    assert set(it.copied()) == {"a.parquet", "in-parts.parquet"}
    it.front.hidden = set()
    it.run()
    assert it.is_exact() and it.front.count(ending=".parquet") == 1


@pytest.mark.ci
def test_the_region_that_the_store_names_is_taken_over(it):
    it.commit(*numbered(3))
    it.alias()
    it.run("--source-region", "ap-south-1")
    assert it.is_exact() and f"/{REGION}/s3/" in it.front.requests[-1].headers["authorization"]
    it.store.cli("cp", f"old/{it.bucket}/t/000.parquet", f"new/{it.bucket}/copy")


def test_a_region_that_the_store_does_not_name(it):
    it.commit("a.parquet")
    it.alias()
    it.front.fault = lambda seen: None if f"/{REGION}/" in seen.headers["authorization"] else s3_error(400, "AuthorizationHeaderMalformed")
    done = it.store.cli(*it.command, check=False)
    assert done.returncode and "--source-region" in done.stdout + done.stderr
    it.run("--source-region", REGION)
    assert it.is_exact()


def test_requester_pays(it):
    it.commit("a.parquet")
    it.front.fault = lambda seen: None if "x-amz-request-payer" in seen.headers["authorization"] else s3_error(403, "AccessDenied")
    done = it.store.cli(*it.command, check=False)
    assert done.returncode and "--requester-pays" in done.stdout + done.stderr
    it.alias("--requester-pays")
    it.run()
    assert it.is_exact()


def test_a_running_mirror_takes_over_a_new_session_token(it):
    it.minio.add_users({"reader": "readwrite"})
    sts = boto3.client("sts", endpoint_url=it.minio.endpoint, region_name=REGION, aws_access_key_id="reader",
                       aws_secret_access_key="reader-secret")

    def save_session():
        made = sts.assume_role(RoleArn="arn:aws:iam::000000000000:role/any", RoleSessionName="test")["Credentials"]
        it.store.cli("alias", "set", "old", it.front.endpoint, made["AccessKeyId"], made["SecretAccessKey"],
                     "--session-token", made["SessionToken"])
        return made["SessionToken"]

    first = save_session()
    assert first not in it.store.cli("alias", "list", "--json").stdout
    it.commit("a.parquet")
    with subprocess.Popen([BINARY, *it.command, "--follow", "--interval=1s"], env=it.store.env, stdout=subprocess.PIPE) as process:
        try:
            wait_for(it.is_exact, "the first copy")
            it.front.fault = lambda seen: s3_error(400, "ExpiredToken") if seen.headers.get("x-amz-security-token") == first else None
            error = next(line["error"] for line in map(json.loads, process.stdout) if line.get("error"))
            assert "--session-token" in error["remedy"] and first not in json.dumps(error)
            save_session()
            it.commit("b.parquet")
            wait_for(it.is_exact, "the next commit")
        finally:
            process.kill()


def test_keys_stay_exact(it):
    it.commit("a b+c.parquet", "p=%20%/é.parquet", "q=a&b?c#d/~*'.parquet", "日本/ .parquet")
    it.run()
    assert it.is_exact()


def test_a_store_copies_keys_exactly_and_large_objects_in_parts(it):
    keys = {"a//b c+%2F é": b"one", "large": noise(6 * MIB)}
    for key, body in keys.items():
        it.new.put_object(Bucket=it.bucket, Key=f"from/{key}", Body=body, ContentType="text/csv", Metadata={"owner": "ops"})

    def is_whole(seen):
        return seen.headers.get("x-amz-copy-source", "").endswith("large") and "partNumber" not in seen.query

    it.target.fault = lambda seen: s3_error(400, "EntityTooLarge") if is_whole(seen) else None
    it.store.cli("cp", "-r", f"new/{it.bucket}/from/", f"new/{it.bucket}/to/")
    for key, body in keys.items():
        copy = it.new.get_object(Bucket=it.bucket, Key=f"to/{key}")
        assert (copy["Body"].read(), copy["ContentType"], copy["Metadata"]) == (body, "text/csv", {"owner": "ops"})
    assert not [seen for seen in it.target.requests if seen.kind == "GET" and "/from/" in seen.path]
    assert any("x-amz-copy-source-range" in seen.headers for seen in it.target.requests)
