"""A request as a value, so that one method describes both a change and its dry run."""

import functools
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, Concatenate, Literal, Protocol
from urllib.parse import quote

from lakeport import models
from lakeport._model import Model


@dataclass(frozen=True)
class Call[Response]:
    method: Literal["GET", "POST", "PUT", "PATCH", "DELETE"]
    path: str
    response: type[Response]
    body: Model | None = None
    # What the server does if it gets the request twice. A `read` changes nothing, and `idempotent` has the effect of one request.
    kind: Literal["read", "idempotent", "once"] = "read"
    confirm: bool = False
    # 0 requires that the object does not exist.
    if_revision: int | None = None
    remedy_if_unknown: str = "read the present state, and repeat the change if it is missing"


def path(*segments: str) -> str:
    """Refuses a name that would not stay one segment, and so would address something else."""
    for segment in segments:
        if segment in ("", ".", "..") or "/" in segment or not segment.isprintable():
            raise ValueError(f"{segment!r} is not a valid name: it must not be empty, '.' or '..', or contain '/' or control characters")
    return "".join(f"/{quote(segment, safe='')}" for segment in segments)


class Sender(Protocol):
    def send[Response](self, call: Call[Response]) -> Response: ...


class Resource:
    def __init__(self, sender: Sender) -> None:
        self._sender = sender


class BoundChange[**Arguments, Response]:
    """A method that makes a change. `METHOD.dry_run(...)` takes the same arguments, and only returns the plan."""

    def __init__(self, sender: Sender, describe: Callable[Arguments, Call[Response]]) -> None:
        self._sender = sender
        self._describe = describe
        functools.update_wrapper(self, describe)

    def __call__(self, *args: Arguments.args, **kwargs: Arguments.kwargs) -> Response:
        return self._sender.send(self._describe(*args, **kwargs))

    def dry_run(self, *args: Arguments.args, **kwargs: Arguments.kwargs) -> models.Plan:
        """Validates the change and says what it would grant and withdraw. It changes nothing, and issues no secret."""
        call: Call[Any] = self._describe(*args, **kwargs)
        plan: Call[models.Plan] = replace(call, path=f"/plan{call.path}", response=models.Plan, kind="read")
        return self._sender.send(plan)


class change[Owner: Resource, **Arguments, Response]:
    """Turns a method that describes a change into one that makes it, and that has a dry run."""

    def __init__(self, describe: Callable[Concatenate[Owner, Arguments], Call[Response]]) -> None:
        self._describe = describe
        self.__doc__ = describe.__doc__

    def __get__(self, resource: Owner, owner: type[Owner] | None = None) -> BoundChange[Arguments, Response]:
        if resource is None:
            # `help` reads the attribute from the class.
            return self._describe
        return BoundChange(resource._sender, self._describe.__get__(resource, owner))
