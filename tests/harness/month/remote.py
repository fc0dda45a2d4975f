"""An object in a Python process on another host. Calls and results travel as pickles on its standard streams."""

import os
import pickle
import subprocess
import sys
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any


class Proxy:
    def __init__(self, process: Any) -> None:
        self._process = process

    def _exchange(self, *request: object) -> Any:
        pickle.dump(request, self._process.stdin.buffer)
        self._process.stdin.buffer.flush()
        result, error = pickle.load(self._process.stdout.buffer)
        assert error is None, error
        return result

    def __getattr__(self, method: str) -> Callable[..., Any]:
        return lambda *args, **options: self._exchange(method, args, options)


@contextmanager
def remote(host: Any, env: dict[str, str], build: Callable[..., object], *args: object) -> Iterator[Any]:
    """Yields a proxy of `build(*args)`."""
    path = "$REPOSITORY/tests:$REPOSITORY/clients/python/src"
    command = f"PYTHONPATH={path} LAKEPORT_BIN=$BINARY exec python3 -P -m harness.month.remote"
    with host.spawn(command, env, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        proxy = Proxy(process)
        proxy._exchange(build, args, {})
        yield proxy


def serve() -> None:
    # What a library prints must not get between the results.
    results = open(os.dup(sys.stdout.fileno()), "wb")
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
    target = None
    calls = open(sys.stdin.fileno(), "rb")
    while calls.peek(1):
        method, args, options = pickle.load(calls)
        outcome: tuple[object, str | None] = (None, None)
        try:
            if target is None:
                target = method(*args)
            else:
                outcome = (getattr(target, method)(*args, **options), None)
        except Exception:
            outcome = (None, traceback.format_exc())
        pickle.dump(outcome, results)
        results.flush()


if __name__ == "__main__":
    serve()
