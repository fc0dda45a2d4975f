"""Clients that write to a cluster all the time, and go to the next node when one is not ready, as a
balancer does."""

import threading

from botocore.exceptions import BotoCoreError, ClientError
from harness.store import wait_for


class Load:
    """A load from `with` to the end of the block; then `failed` and `written` tell what came of it."""

    def __init__(self, cluster, bucket, n_workers=3, prefix="", pause=0):
        self.cluster, self.bucket, self.prefix, self.pause = cluster, bucket, prefix, pause
        self.clients = {node: node.s3() for node in cluster.nodes}
        self.stop, self.failed, self.written = threading.Event(), [], {}
        self.workers = [threading.Thread(target=self.work, args=[n]) for n in range(n_workers)]

    def __enter__(self):
        for worker in self.workers:
            worker.start()
        return self

    def __exit__(self, *_):
        self.stop.set()
        for worker in self.workers:
            worker.join()

    def goes_on(self):
        """Waits until some more was written, however slow the machine is."""
        before = len(self.written)
        wait_for(lambda: len(self.written) > before + 15, "writes go on")

    def work(self, worker):
        n = 0
        while not self.stop.wait(self.pause):
            n += 1
            key, body = f"{self.prefix}{worker}/{n}", f"{worker}:{n};".encode() * (40_000 if n % 4 == 0 else 50)
            error = self.put_somewhere(key, body, worker)
            if error:
                self.failed.append((key, error))
            else:
                self.written[key] = body

    def put_somewhere(self, key, body, first):
        """Tries every ready node a few times; a refused connection or a 503 sends it on."""
        error = "no node is ready"
        nodes = list(self.clients)
        for node in (nodes[first:] + nodes[:first]) * 3:
            if node.get("/_lakeport/health/ready")[0] != 200:
                continue
            try:
                self.clients[node].put_object(Bucket=self.bucket, Key=key, Body=body)
                return None
            except ClientError as e:
                error = repr(e)
                if e.response["ResponseMetadata"]["HTTPStatusCode"] != 503:
                    return error
            except BotoCoreError as e:
                error = repr(e)
        return error

    def check(self, node, at_least=15):
        """Nothing failed, and all of it is there."""
        assert not self.failed, self.failed[:5]
        assert len(self.written) >= at_least, len(self.written)
        s3 = node.s3()
        for key, body in self.written.items():
            assert s3.get_object(Bucket=self.bucket, Key=key)["Body"].read() == body, key
