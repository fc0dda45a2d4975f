"""The client of one store."""

import os
from typing import Self

from lakeport import models
from lakeport._calls import Call
from lakeport._signing import Signer
from lakeport._transport import Transport
from lakeport.recipients import Recipients
from lakeport.shares import Shares
from lakeport.tokens import Tokens
from lakeport.usage import Usage


class Client:
    """A client of a store's admin API. Threads can share it.

    Args:
        endpoint: The address of the store's S3 API, such as `https://lake.example.net`.
        access_key: A user's name or an access key.
        secret_key: Its secret.
        session_token: That of temporary credentials.
        ca_file: A PEM file with certificates to trust, besides the system's.
        timeout: How many seconds each attempt waits for the server.
        retries: How often a request is repeated after a temporary failure, if that is safe.
    """

    def __init__(
        self,
        endpoint: str,
        access_key: str,
        secret_key: str,
        *,
        session_token: str | None = None,
        ca_file: str | os.PathLike[str] | None = None,
        timeout: float = 120,
        retries: int = 6,
    ) -> None:
        if not access_key or not secret_key:
            raise ValueError("access_key and secret_key must not be empty")
        if not (access_key + (session_token or "")).isprintable():
            raise ValueError("access_key and session_token must not contain control characters, such as a final newline")
        self._transport = Transport(endpoint, Signer(access_key, secret_key, session_token), ca_file, timeout, retries)
        self.shares = Shares(self._transport)
        self.recipients = Recipients(self._transport)
        self.tokens = Tokens(self._transport)
        self.usage = Usage(self._transport)

    def export(self) -> models.SharingConfig:
        """Returns the shares and recipients that the caller may list, in the form that `apply` takes."""
        return self._transport.send(Call("GET", "/sharing/config", models.SharingConfig))

    def apply(
        self, config: models.SharingConfig, *, prune: bool = False, dry_run: bool = False, confirm: bool = False
    ) -> models.ApplyResult:
        """Makes many shares and recipients match a configuration, all of which is validated first.

        With `prune`, it also removes those that the configuration does not list, with their tokens.
        """
        body = models.ApplyRequest(config=config, prune=prune, dry_run=dry_run)
        return self._transport.send(Call("POST", "/sharing/apply", models.ApplyResult, body, "read" if dry_run else "idempotent", confirm))

    def close(self) -> None:
        """Closes the open connections."""
        self._transport.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"Client({self._transport.endpoint!r})"
