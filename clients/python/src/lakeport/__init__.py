"""Manages the shares, recipients, tokens and usage of a Lakeport store."""

from lakeport import models
from lakeport.client import Client
from lakeport.errors import (
    AccessDenied,
    ConfirmationRequired,
    Conflict,
    LakeportError,
    LakeportWarning,
    NotFound,
    OutcomeUnknown,
    Refused,
    Unavailable,
)
from lakeport.profiles import save_profile

__all__ = [
    "AccessDenied",
    "Client",
    "ConfirmationRequired",
    "Conflict",
    "LakeportError",
    "LakeportWarning",
    "NotFound",
    "OutcomeUnknown",
    "Refused",
    "Unavailable",
    "models",
    "save_profile",
]
