"""That `kill_nine.py` sees what it looks for: over a store in memory that is sound, or wrong in one way."""

import hashlib
import io

import pytest
from botocore.exceptions import ClientError, ConnectionClosedError, EndpointConnectionError

import kill_nine

pytestmark = pytest.mark.ci

LOST_REQUESTS = 0.03


@pytest.fixture(autouse=True)
def small(monkeypatch):
    """Bodies that cost nothing."""
    monkeypatch.setattr(kill_nine, "SIZES", [0, 50])
    monkeypatch.setattr(kill_nine, "PART", 40)
    monkeypatch.setattr(kill_nine, "UPLOAD_SIZES", [30, 90])


class Memory:
    """A store and its client. A lost request, carried out or not, is the last one until the next start."""

    def __init__(self, chance):
        self.random, self.is_up, self.keeps_conditions = chance, True, True
        self.objects, self.parts = {}, {}
        # What a lost request found and left, by key: in this life and in the one before.
        self.lost, self.lost_before = {}, {}

    def change(self, key, new):
        if not self.is_up:
            raise EndpointConnectionError(endpoint_url="memory")
        self.is_up = self.random.random() > LOST_REQUESTS
        if self.is_up or self.random.random() < 0.5:
            old, self.objects[key] = self.objects.get(key), new
            self.lost |= {} if self.is_up else {key: (old, new)}
        if not self.is_up:
            raise ConnectionClosedError(endpoint_url="memory")

    def put_object(self, Bucket, Key, Body, IfMatch=None, IfNoneMatch=None):
        there = self.objects.get(Key)
        if self.is_up and self.keeps_conditions and (IfNoneMatch and there or IfMatch and (not there or there[1] != IfMatch)):
            raise refusal(412, "PreconditionFailed")
        self.change(Key, (Body, f'"{hashlib.md5(Body).hexdigest()}"'))

    def delete_object(self, Bucket, Key):
        self.change(Key, None)

    def create_multipart_upload(self, Bucket, Key):
        return {"UploadId": Key}

    def upload_part(self, Bucket, Key, UploadId, PartNumber, Body):
        self.parts[Key, PartNumber] = Body
        return {"ETag": PartNumber}

    def complete_multipart_upload(self, Bucket, Key, UploadId, MultipartUpload):
        parts = [self.parts[Key, part["PartNumber"]] for part in MultipartUpload["Parts"]]
        whole = hashlib.md5(b"".join(hashlib.md5(part).digest() for part in parts)).hexdigest()
        self.change(Key, (b"".join(parts), f'"{whole}-{len(parts)}"'))

    def get_object(self, Bucket, Key):
        if not self.is_up:
            raise EndpointConnectionError(endpoint_url="memory")
        if not self.objects.get(Key):
            raise refusal(404, "NoSuchKey")
        return {"Body": io.BytesIO(self.objects[Key][0])}

    def list_objects_v2(self, Bucket, Prefix):
        return {"Contents": [{"Key": key} for key, there in self.objects.items() if there]}


def refusal(status, code):
    return ClientError({"Error": {"Code": code}, "ResponseMetadata": {"HTTPStatusCode": status}}, "call")


def faults_of(spoil, n_lives=50):
    writer = kill_nine.Writer(0, seed=1)
    store = Memory(writer.random)
    for _ in range(n_lives):
        writer.unsettled = set()
        while store.is_up:
            writer.step(store, f"w0/k{writer.random.randrange(10)}")
        spoil(store)
        store.lost, store.lost_before, store.is_up = {}, store.lost, True
        writer.check(store)
        if writer.faults:
            return writer.faults
    assert writer.acknowledged > 500
    return []


def forget_one(store):
    """An acknowledged write is gone."""
    store.objects.pop(next(key for key, there in store.objects.items() if there and key not in store.lost))


def cut_one(store):
    """An object is not whole."""
    key, (body, etag) = next((key, there) for key, there in store.objects.items() if there)
    store.objects[key] = body[:-1], etag


def step_back(store):
    """A lost request was carried out, and seen to be; it is undone a life later."""
    for key, (old, new) in store.lost_before.items():
        if store.objects[key] == new:
            store.objects[key] = old


def ignore_conditions(store):
    store.keeps_conditions = False


def test_a_sound_store_has_no_faults():
    assert faults_of(lambda store: None) == []


@pytest.mark.parametrize("spoil", [forget_one, cut_one, step_back, ignore_conditions])
def test_a_fault_is_seen(spoil):
    assert faults_of(spoil)
