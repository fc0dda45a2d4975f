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


ACTIONS: list[Action] = []


def action(weight: float, is_basic: bool = False) -> Callable[[Perform], Perform]:
    """Registers a function that makes its choices with the world's `pick` and `chance`, and then takes one or more steps.

    A basic action is part of every seed; each seed draws only some of the others.
    """

    def register(perform: Perform) -> Perform:
        ACTIONS.append(Action(f"{perform.__module__.rpartition('.')[2]}.{perform.__name__}", perform, weight, is_basic))
        return perform

    return register
