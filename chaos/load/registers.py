"""Clients that work on the same few keys over all nodes: reads, writes, conditional writes, deletes, uploads in parts.

A key is given up after some operations, and sooner when several had no answer: what is open for ever makes its history hard to judge.
"""

import random
import threading
from hashlib import md5

import bodies
from load.clients import numbers
from load.objects import BUCKETS, ENDINGS, Objects, any_size, at, wrong_etag

# From what is kept with the metadata to several stripes, each body unlike all others. One in so many is much larger.
SIZES, LARGE, LARGE_IN = (50, 400_000), 1_500_000, 50
KEYS_AT_ONCE = 4
# Clients that go where there is an answer. Beside them every node has one that never leaves it, and sees what it says first after a fault.
FREE_CLIENTS = 4
OPERATIONS_A_KEY = 150
UNKNOWN_A_KEY = 6
# More pages than keys: every listing is followed to its end.
PAGE, PAGES_MAX = 2, 100
# The smallest part that others may follow.
PART = 5 << 20
UPLOAD_SIZES = [100, 70_000, PART + 70_000]
UPLOAD_WEIGHTS = [45, 45, 10]
WORK = {"get": 45, "put": 22, "condition": 18, "delete": 8, "multipart": 4, "list": 3}


class Key:
    def __init__(self, name):
        self.name, self.operations, self.unknown = name, 0, 0
        # The newest write that somebody knows of, with its ETag.
        self.last = None


class Registers:
    def __init__(self, clients, history, seed):
        self.clients, self.seed, self.objects = clients, seed, Objects(clients, history)
        self.chance, self.lock = random.Random(f"{seed}/registers"), threading.Lock()
        # Those that are worked on, and all of the round.
        self.keys, self.names, self.round, self.made = [], [], 0, 0

    def begin(self, number):
        """New keys, which no operation of the last round can reach any more."""
        self.objects.forget(self.names)
        self.round, self.keys, self.names = number, [], []
        for _ in range(KEYS_AT_ONCE):
            self.renew(None)

    def start(self, load, pause):
        for n in range(FREE_CLIENTS):
            load.start(f"c{n}", Client(self, f"c{n}").step, pause)
        for node in self.clients.nodes:
            load.start(f"c-{node.name}", Client(self, f"c-{node.name}", node).step, pause)

    def renew(self, key):
        """Puts a new key in the place of a used one."""
        with self.lock:
            if key in self.keys:
                self.keys.remove(key)
            elif key is not None:
                return
            self.made += 1
            self.keys.append(Key(f"{self.chance.choice(BUCKETS)}/r{self.round}/{self.made:06}{self.chance.choice(ENDINGS)}"))
            self.names.append(self.keys[-1].name)


class Client:
    def __init__(self, registers, name, home=None):
        self.all, self.objects, self.name, self.home = registers, registers.objects, name, home
        self.chance = random.Random(f"{registers.seed}/{name}")

    def step(self):
        node, key = self.home or self.all.clients.pick(), self.chance.choice(self.all.keys)
        [work] = self.chance.choices(list(WORK), WORK.values())
        done = getattr(self, work)(node, key)
        if done["op"] in ("get", "put") and done["result"] == "ok" and done["value"]:
            key.last = done["value"], done["etag"]
        key.operations += 1
        key.unknown += done["result"] == "unknown" and done["op"] in ("put", "delete")
        if key.operations >= OPERATIONS_A_KEY or key.unknown >= UNKNOWN_A_KEY:
            self.all.renew(key)

    # ---- what it does

    def get(self, node, key):
        """All of an object, or some of its end: as often of the last bytes as of most of it."""
        part = f"-{int(LARGE ** self.chance.random())}" if self.chance.randrange(5) == 0 else None
        return self.objects.get(node, key.name, part)

    def put(self, node, key, condition=None, **more):
        size = any_size(self.chance, *SIZES) if self.chance.randrange(LARGE_IN) else LARGE
        return self.objects.put(node, key.name, self.new_value(), size, condition, **more)

    def condition(self, node, key):
        """A write if the key is as it was last seen, or if there is nothing."""
        if key.last is None or self.chance.random() < 0.4:
            return self.put(node, key, {"IfNoneMatch": "*"}, if_match="absent")
        value, etag = key.last
        return self.put(node, key, {"IfMatch": etag}, if_match=value)

    def delete(self, node, key):
        return self.objects.record(node, key.name, "delete", lambda s3: s3.delete_object(**at(key.name)) and None, value=None)

    def multipart(self, node, key):
        """An upload whose parts go to any nodes. One in four is given up: nobody may ever see it."""
        value, [size] = self.new_value(), self.chance.choices(UPLOAD_SIZES, UPLOAD_WEIGHTS)
        body, upload, parts = bodies.make(key.name, value, size), at(key.name), []

        def create(s3):
            upload["UploadId"] = s3.create_multipart_upload(**upload, Metadata={"value": value})["UploadId"]

        def send(s3):
            number = len(parts) + 1
            made = s3.upload_part(**upload, PartNumber=number, Body=body[(number - 1) * PART:number * PART])
            parts.append({"PartNumber": number, "ETag": made["ETag"]})

        def complete(s3):
            return wrong_etag(s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts}), etag)

        sums = [md5(body[n:n + PART]).digest() for n in range(0, size, PART)]
        etag = f'"{md5(b"".join(sums)).hexdigest()}-{len(sums)}"'
        for op, request in [("create", create), *[("part", send)] * len(sums)]:
            done = self.objects.record(node, key.name, op, request)
            if done["result"] != "ok":
                return done
            node = self.all.clients.pick()
        if self.chance.randrange(4) == 0:
            return self.objects.record(node, key.name, "abort", lambda s3: s3.abort_multipart_upload(**upload) and None)
        return self.objects.record(node, key.name, "put", complete, value=value, size=size, etag=etag)

    def list(self, node, key):
        return self.objects.list(node, key.name.rpartition("/")[0] + "/", PAGE, PAGES_MAX)

    def new_value(self):
        return f"{self.name}.{next(numbers)}"
