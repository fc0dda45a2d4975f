"""The list of all actions."""

from collections.abc import Callable
from dataclasses import dataclass

from ..world import World

Perform = Callable[[World], None]


@dataclass(frozen=True)
class Action:
    name: str
    perform: Perform
    weight: float
    is_basic: bool
    level: int
    is_recent: bool


ACTIONS: list[Action] = []


def action(weight: float, is_basic: bool = False, level: int = 0, is_recent: bool = False) -> Callable[[Perform], Perform]:
    """Registers a function that makes its choices with the world's `pick` and `chance`, and then takes one or more steps.

    A basic action is part of every seed; each seed draws only some of the others.
    A server below the feature `level` does not get the action, so that earlier releases can be tested too.
    A recent action is not even drawn for such a server, so the seeds that find an earlier release's faults keep their steps.
    """

    def register(perform: Perform) -> Perform:
        ACTIONS.append(Action(f"{perform.__module__.rpartition('.')[2]}.{perform.__name__}", perform, weight, is_basic, level, is_recent))
        return perform

    return register
