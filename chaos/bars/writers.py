"""Clients that write small objects to many buckets: their records lie in all index groups, and so with all leaders.

They are a process of their own. Beside those who read, in one interpreter, each of the ten steps of a request would wait for its turn
among 50 threads, and a write would take seconds that the store knows nothing of.
"""

import copy
import multiprocessing
import threading
import time
from typing import NamedTuple

from botocore.exceptions import BotoCoreError, ClientError

N_BUCKETS = 24
# Beyond what a record holds, so that drives take part.
BODY = b"x" * 20_000
PAUSE_S = 0.25
ANSWERS_WITHIN_S = 5


class Write(NamedTuple):
    bucket: str
    began: float
    ended: float
    error: str | None
    # How long after its time it began, because the machine had no time for this client.
    late: float


class Writers:
    """One client for each bucket: none waits because another bucket is late."""

    def __init__(self, front):
        self.buckets = [f"written-{n}" for n in range(N_BUCKETS)]
        s3 = front.s3()
        for bucket in self.buckets:
            s3.create_bucket(Bucket=bucket)
        context = multiprocessing.get_context("spawn")
        self.seen, self.news = [], context.Queue()
        there = copy.copy(front)
        # What can't be told to another process, and isn't needed there.
        there.process = there.node = None
        self.process = context.Process(target=work, args=(there, self.buckets, self.news), daemon=True)

    def start(self):
        """Returns when every bucket was written."""
        self.process.start()
        while len({write.bucket for write in self.seen if not write.error}) < N_BUCKETS:
            time.sleep(PAUSE_S)
            self.learn()

    def stop(self):
        self.process.terminate()
        self.process.join()

    def resumed(self, lost, within):
        """Seconds until each bucket has taken a write that began behind the loss of a node, `within` when one has not by then;
        what the client of the last one went through; what 99 of 100 writes took before, if there were any; and how late the
        machine made a client meanwhile."""
        first = {}
        while len(first) < len(self.buckets) and time.monotonic() < lost + within:
            time.sleep(PAUSE_S)
            self.learn()
            behind = [write for write in self.seen if write.began >= lost and not write.error]
            first = {write.bucket: write.ended for write in reversed(sorted(behind, key=lambda write: write.ended))}
        late = [bucket for bucket in self.buckets if bucket not in first]
        last = late[0] if late else max(first, key=first.get)
        end = first.get(last, lost + within)
        story = [f"{write.began - lost:.2f} to {write.ended - lost:.2f} s: {write.error or 'done'}"[:200]
                 for write in self.seen if write.bucket == last and lost <= write.ended <= end]
        before = sorted(write.ended - write.began for write in self.seen if write.ended < lost and not write.error)
        late = max((write.late for write in self.seen if write.began >= lost), default=0)
        self.seen.clear()
        return round(end - lost, 3), story, round(before[len(before) * 99 // 100], 3) if before else None, round(late, 3)

    def learn(self):
        while not self.news.empty():
            self.seen.append(self.news.get())


def work(front, buckets, news):
    s3 = front.s3(connect_timeout=1, read_timeout=ANSWERS_WITHIN_S, max_pool_connections=len(buckets))
    threads = [threading.Thread(target=write, args=[s3, bucket, news]) for bucket in buckets]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


def write(s3, bucket, news):
    number, due = 0, time.monotonic()
    while True:
        number, began, error = number + 1, time.monotonic(), None
        try:
            s3.put_object(Bucket=bucket, Key=f"o{number % 100}", Body=BODY)
        except (BotoCoreError, ClientError) as failure:
            error = str(failure)
        news.put(Write(bucket, began, time.monotonic(), error, max(0.0, began - due)))
        due = time.monotonic() + PAUSE_S
        time.sleep(PAUSE_S)
