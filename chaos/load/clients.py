"""What all load shares: clients of every node, and where to go next."""

import itertools
import threading
import time
from contextlib import contextmanager

from load.connections import set_send_timeout

# An answer that takes longer is as good as none; above what a request waits for an election.
READ_TIMEOUT_S = 15
# For so long a node that gave no answer is left alone by most requests, as a balancer would do.
AVOIDED_S = 3
# Nevertheless one in so many goes there: it may be cut off, and say something wrong.
TRIED_ANYWAY = 10
ASKED_AGAIN_S = 0.1


class Clients:
    """S3 clients of all nodes but a witness, for any number of threads."""

    def __init__(self, cluster, chance):
        self.nodes, self.chance = [node for node in cluster.nodes if not node.is_witness], chance
        self.s3 = {node.name: node.s3(connect_timeout=1, read_timeout=READ_TIMEOUT_S, max_pool_connections=40) for node in self.nodes}
        for s3 in self.s3.values():
            set_send_timeout(s3, READ_TIMEOUT_S)
        self.silent_until = dict.fromkeys(self.s3, 0)

    def pick(self):
        """A node, mostly one that answers."""
        now = time.monotonic()
        answering = [node for node in self.nodes if self.silent_until[node.name] < now]
        if not answering or self.chance.randrange(TRIED_ANYWAY) == 0:
            return self.chance.choice(self.nodes)
        return self.chance.choice(answering)

    def learn(self, node, operation):
        """Takes to heart how a node answered. 401 and 403 come from one whose clock is wrong, 429 from one that can do nothing now."""
        if operation["result"] != "ok" and operation.get("status", 0) in (0, 401, 403, 429, 503):
            self.silent_until[node.name] = time.monotonic() + AVOIDED_S
            # Nobody asks again at once.
            time.sleep(ASKED_AGAIN_S)


class Load:
    """Threads that each do one thing after the other until they are stopped."""

    def __init__(self):
        self.stopping, self.threads, self.faults = threading.Event(), [], []
        self.changed, self.is_held, self.at_work = threading.Condition(), False, 0

    def start(self, name, step, pause=0.0):
        """`step` is called again and again, with `pause` seconds between. The client's name stands in the history."""
        thread = threading.Thread(target=self.run, args=[step, pause], name=name, daemon=True)
        self.threads.append(thread)
        thread.start()

    def run(self, step, pause):
        try:
            while not self.stopping.wait(pause):
                with self.turn():
                    step()
        except Exception as error:
            # A mistake of the load itself: the run is worth nothing without it.
            self.faults.append(error)

    @contextmanager
    def turn(self):
        """One step, which begins when nobody holds the load."""
        with self.changed:
            self.changed.wait_for(lambda: not self.is_held)
            self.at_work += 1
        try:
            yield
        finally:
            with self.changed:
                self.at_work -= 1
                if self.is_held:
                    self.changed.notify_all()

    @contextmanager
    def held(self):
        """Everything that was begun has ended, and nothing begins."""
        with self.changed:
            self.is_held = True
            self.changed.wait_for(lambda: self.at_work == 0)
        try:
            yield
        finally:
            with self.changed:
                self.is_held = False
                self.changed.notify_all()

    def rest(self, within):
        """Nothing begins any more, and what was begun has ended, unless it takes longer than that."""
        with self.changed:
            self.is_held = True
            self.changed.wait_for(lambda: self.at_work == 0, within)

    def stop(self):
        self.stopping.set()
        for thread in self.threads:
            thread.join()


# Names of writes, unique in a run.
numbers = itertools.count(1)
