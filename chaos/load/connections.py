"""Timeouts that botocore has no setting for."""

from typing import Any


def set_send_timeout(s3: Any, seconds: float) -> None:
    """By default the connect timeout also limits each write, and its expiry looks as if the server had closed the connection."""
    pools = s3._endpoint.http_session._pool_classes_by_scheme
    for scheme, pool in pools.items():
        class Connection(pool.ConnectionCls):  # type: ignore[name-defined, misc]
            def send(self, data: bytes) -> None:
                if self.sock:
                    self.sock.settimeout(seconds)
                super().send(data)

        pools[scheme] = type(pool.__name__, (pool,), {"ConnectionCls": Connection})
