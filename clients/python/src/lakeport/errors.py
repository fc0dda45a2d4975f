"""Errors and warnings. After `Refused` or `Unavailable` nothing has changed; after `OutcomeUnknown` something may have."""

import re
from collections.abc import Sequence

from lakeport import models


class LakeportError(Exception):
    """The base of all errors of a request."""

    code: str
    """The server's stable code, such as `NoSuchShare`. The client's own are `ConnectionFailed`, `NoResponse` and `InvalidResponse`."""
    message: str
    """The cause."""
    remedy: str
    """What to do about it, or an empty string."""
    status: int | None
    """The HTTP status, if there was a response."""
    diagnostics: Sequence[models.Diagnostic]
    """The causes with their parameters, where `code` is too general."""
    changes: Sequence[str]
    """What has changed since the revision that the request required."""

    def __init__(
        self,
        code: str,
        message: str,
        remedy: str = "",
        *,
        status: int | None = None,
        diagnostics: Sequence[models.Diagnostic] = (),
        changes: Sequence[str] = (),
    ) -> None:
        super().__init__(code, message, remedy)
        self.code = code
        self.message = message
        self.remedy = remedy
        self.status = status
        self.diagnostics = diagnostics
        self.changes = changes

    def __str__(self) -> str:
        return f"{self.message} [{self.code}]" + (f"\nRemedy: {self.remedy}" if self.remedy else "")


class Refused(LakeportError):
    """The server has refused the request, and changed nothing."""


class AccessDenied(Refused):
    """The credentials are wrong, or no policy allows the request."""


class NotFound(Refused):
    """The share, recipient or token does not exist."""


class Conflict(Refused):
    """The object already exists, or no longer has the required revision."""


class ConfirmationRequired(Refused):
    """The change needs `confirm=True`. The message says what it would do."""


class Unavailable(LakeportError):
    """The server could not be reached or could not answer, and changed nothing."""


class OutcomeUnknown(LakeportError):
    """The change was sent, and may or may not have been made."""


class LakeportWarning(UserWarning):
    """The server's advice about a request that succeeded."""

    @property
    def code(self) -> str:
        """The stable code, such as `CredentialExpires`."""
        found = re.search(r"\[(\w+)\]$", str(self))
        return found[1] if found else ""
