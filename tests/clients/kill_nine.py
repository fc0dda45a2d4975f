"""Kills the server with SIGKILL during a mixed load, again and again, and looks for what was lost.

Every object says who it is: its body repeats `key:number` to a random length. A writer knows what each of its keys may
hold. An answer leaves one state, and so does a read; a request without an answer adds one, since it may or may not have
been carried out. After each restart every key is read and listed: it must hold a state that it may hold, whole. So
what was seen once can't step back to something older by a later kill.
"""

import argparse
import hashlib
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from pathlib import Path

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError, EndpointConnectionError

BUCKET = "load"
SIZES = [0, 100, 5_000, 16_384, 20_000, 70_000, 300_000, 1_500_000]
# The smallest part that others may follow.
PART = 5 << 20
UPLOAD_SIZES = [100, 70_000, PART + 70_000]
KEYS_OF_A_WRITER = 40
# The state of a key without an object.
ABSENT = None


class Store:
    def __init__(self, binary, home, port):
        self.command = [binary, "server", f"{home}/d{{1...4}}", "--address", f"127.0.0.1:{port}"]
        self.endpoint, self.log = f"http://127.0.0.1:{port}", open(f"{home}/server.log", "ab")
        self.env = os.environ | {"XDG_STATE_HOME": f"{home}/state", "NO_COLOR": "1"}

    def start(self):
        self.process = subprocess.Popen(self.command, env=self.env, stdout=self.log, stderr=self.log)
        deadline = time.monotonic() + 120
        while time.monotonic() < deadline:
            if self.process.poll() is not None:
                sys.exit(f"the server ended with {self.process.returncode} at its start")
            try:
                if urllib.request.urlopen(f"{self.endpoint}/_lakeport/health/ready", timeout=1).status == 200:
                    return
            except OSError:
                time.sleep(0.02)
        sys.exit("the server does not become ready")

    def kill(self):
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()

    def client(self):
        return boto3.client(
            "s3", endpoint_url=self.endpoint, aws_access_key_id="minioadmin", aws_secret_access_key="minioadmin",
            region_name="us-east-1",
            config=Config(retries={"max_attempts": 0}, connect_timeout=2, read_timeout=20, s3={"addressing_style": "path"}))


def status(error):
    return error.response["ResponseMetadata"]["HTTPStatusCode"]


class Writer:
    """Works on keys of its own. `possible[key]` are the states it may be in: numbers of bodies, or `ABSENT`. A key is
    worked on only while there is one."""

    def __init__(self, index, seed):
        self.index, self.random = index, random.Random(seed)
        self.possible, self.sizes, self.etags = {}, {}, {}
        self.number, self.acknowledged, self.faults = 0, 0, []
        self.stop, self.unsettled = False, set()

    def run(self, client):
        while not self.stop:
            self.step(client, f"w{self.index}/k{self.random.randrange(KEYS_OF_A_WRITER)}")

    def step(self, client, key):
        work = self.random.choices([self.put, self.delete, self.read, self.multipart, self.conditional], [40, 10, 20, 10, 20])[0]
        self.possible.setdefault(key, {ABSENT})
        if key in self.unsettled:
            time.sleep(0.001)
            return
        try:
            work(client, key)
            self.acknowledged += 1
        except (BotoCoreError, ClientError) as error:
            # What got no answer may still be carried out as long as this server lives.
            self.unsettled.add(key)
            if isinstance(error, ClientError) and status(error) < 500:
                self.faults.append(f"{key}: {work.__name__} was refused: {error!r}")

    def change(self, key, state, request):
        """A request that puts the key into `state`. Until it is answered either may be there."""
        before = self.possible[key]
        self.possible[key] = before | {state}
        try:
            request()
        except EndpointConnectionError:  # It never began.
            self.possible[key] = before
            raise
        except ClientError as error:
            if status(error) < 500:  # It was refused, and has changed nothing.
                self.possible[key] = before
            raise
        self.possible[key] = {state}

    def new_body(self, key, size):
        self.number += 1
        self.sizes[key, self.number] = size
        return self.number, self.body_of(key, self.number)

    def body_of(self, key, number):
        unit, size = f"{key}:{number};".encode(), self.sizes[key, number]
        return (unit * (size // len(unit) + 1))[:max(size, len(unit))]

    # ---- what it does

    def put(self, client, key, **condition):
        number, body = self.new_body(key, self.random.choice(SIZES))
        self.etags[key, number] = f'"{hashlib.md5(body).hexdigest()}"'
        self.change(key, number, lambda: client.put_object(Bucket=BUCKET, Key=key, Body=body, **condition))

    def delete(self, client, key):
        self.change(key, ABSENT, lambda: client.delete_object(Bucket=BUCKET, Key=key))

    def multipart(self, client, key):
        number, body = self.new_body(key, self.random.choice(UPLOAD_SIZES))
        pieces = [body[at:at + PART] for at in range(0, len(body), PART)]
        whole = hashlib.md5(b"".join(hashlib.md5(piece).digest() for piece in pieces)).hexdigest()
        self.etags[key, number] = f'"{whole}-{len(pieces)}"'
        upload = {"Bucket": BUCKET, "Key": key, "UploadId": client.create_multipart_upload(Bucket=BUCKET, Key=key)["UploadId"]}
        parts = [{"PartNumber": n, "ETag": client.upload_part(**upload, PartNumber=n, Body=piece)["ETag"]} for n, piece in enumerate(pieces, 1)]
        self.change(key, number, lambda: client.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts}))

    def conditional(self, client, key):
        """A write on the condition that the key is in the state it is in, or absent."""
        [state] = self.possible[key]
        wanted = self.random.choice([state, ABSENT])
        condition = {"IfNoneMatch": "*"} if wanted is ABSENT else {"IfMatch": self.etags[key, wanted]}
        try:
            self.put(client, key, **condition)
            was_taken = True
        except ClientError as error:
            if status(error) not in (404, 412):
                raise
            was_taken = False
        if was_taken != (wanted == state):
            self.faults.append(f"{key}: in state {state} a write with {condition} was {'taken' if was_taken else 'refused'}")

    def read(self, client, key):
        """Leaves of what the key may hold what it does hold."""
        possible = self.possible[key]
        try:
            body = client.get_object(Bucket=BUCKET, Key=key)["Body"].read()
        except ClientError as error:
            if error.response["Error"]["Code"] != "NoSuchKey":
                raise
            found, told = possible & {ABSENT}, "nothing"
        else:
            found = {state for state in possible - {ABSENT} if body == self.body_of(key, state)}
            told = f"{len(body)} bytes beginning {body[:40]!r}"
        if found:
            self.possible[key] = found
        else:
            self.faults.append(f"{key}: {told} is there, and not one of {possible}")

    def check(self, client):
        """After a restart: reads every key and lists them. Gives their number."""
        for key in self.possible:
            try:
                self.read(client, key)
            except (BotoCoreError, ClientError) as error:
                self.faults.append(f"{key}: {error!r}")
        listed = {o["Key"] for o in client.list_objects_v2(Bucket=BUCKET, Prefix=f"w{self.index}/").get("Contents", [])}
        there = {key for key, states in self.possible.items() if states != {ABSENT}}
        if listed != there:
            self.faults.append(f"the listing is wrong about {sorted(listed ^ there)}")
        return len(self.possible)


def work_until_killed(store, writers, seconds):
    threads = [threading.Thread(target=writer.run, args=[store.client()]) for writer in writers]
    for writer in writers:
        writer.stop, writer.unsettled = False, set()
    for thread in threads:
        thread.start()
    time.sleep(seconds)
    store.kill()
    for writer in writers:
        writer.stop = True
    for thread in threads:
        thread.join()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", required=True)
    parser.add_argument("--kills", type=int, default=100)
    parser.add_argument("--seed", type=int, default=1)
    args = parser.parse_args()
    chance = random.Random(args.seed)
    home = Path(tempfile.mkdtemp(prefix="lakeport-kill-"))
    with socket.socket() as s:
        s.bind(("127.0.0.1", 0))
        port = s.getsockname()[1]
    store = Store(args.binary, home, port)
    store.start()
    store.client().create_bucket(Bucket=BUCKET)
    writers = [Writer(n, args.seed * 1000 + n) for n in range(4)]
    done, slowest = False, 0.0
    try:
        for kill in range(1, args.kills + 1):
            work_until_killed(store, writers, chance.uniform(0.2, 1.5))
            began = time.monotonic()
            store.start()
            slowest = max(slowest, time.monotonic() - began)
            n = sum(writer.check(store.client()) for writer in writers)
            if faults := [fault for writer in writers for fault in writer.faults]:
                sys.exit(f"after kill {kill} (seed {args.seed}):\n" + "\n".join(faults[:20]) + f"\nkept: {home}")
            print(f"kill {kill}: {n} keys right, {sum(w.acknowledged for w in writers)} operations acknowledged", flush=True)
        print(f"{args.kills} kills, nothing lost or torn; slowest restart {slowest:.2f} s")
        done = True
    finally:
        for writer in writers:
            writer.stop = True
        store.kill()
        if done:
            shutil.rmtree(home, ignore_errors=True)


if __name__ == "__main__":
    main()
