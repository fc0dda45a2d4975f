"""How long this machine has kept a thread waiting that wanted nothing: what is not the store's fault."""

import threading
import time

TICK_S = 0.01


class Stalls:
    def __init__(self):
        self.worst, self.lock = 0.0, threading.Lock()
        threading.Thread(target=self.watch, daemon=True).start()

    def watch(self):
        while True:
            before = time.monotonic()
            time.sleep(TICK_S)
            late = time.monotonic() - before - TICK_S
            with self.lock:
                self.worst = max(self.worst, late)

    def take(self):
        """The longest since the last question, in seconds."""
        with self.lock:
            worst, self.worst = self.worst, 0.0
        return worst


def spread(values, digits=3):
    """Median, 90th and 99th percentile, and the most."""
    values = sorted(values)
    at = lambda part: values[min(len(values) - 1, int(len(values) * part))]
    return [round(x, digits) for x in (at(0.5), at(0.9), at(0.99), values[-1])]
