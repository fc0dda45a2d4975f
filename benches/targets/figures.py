"""Figures with their targets, and the rounds that they come from."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from runner.context import Context, median
from runner.results import short, table

ROUND_S = 5
Report = dict[str, Any]


@dataclass
class Figure:
    """One without a bound explains others."""

    name: str
    rounds: list[float]
    at_most: float | None = None
    at_least: float | None = None
    raw: Any = field(default=None, repr=False)

    def is_missed(self) -> bool:
        value = median(self.rounds)
        return (self.at_most is not None and value > self.at_most) or (self.at_least is not None and value < self.at_least)

    def cells(self) -> list[str]:
        value, target, verdict = median(self.rounds), "", "**missed**" if self.is_missed() else "met"
        if self.at_most is not None:
            target = f"at most {self.at_most}: {verdict}"
        if self.at_least is not None:
            target = f"at least {self.at_least}: {verdict}"
        return [self.name, short(value) or "0", "; ".join(short(one) or "0" for one in self.rounds), target]


def markdown(figures: list[Figure]) -> str:
    return table(["Measure", "Median", "Rounds", "Target"], [figure.cells() for figure in figures])


def round_seconds(context: Context) -> float:
    return 0.3 if context.quick else ROUND_S


def alternate(context: Context, *sides: Callable[[], Report], n_rounds: int = 3) -> list[list[Report]]:
    """Each round's report of each side. The order reverses from round to round."""
    rounds = []
    for n in range(context.options.rounds or (1 if context.quick else n_rounds)):
        step = -1 if n % 2 else 1
        rounds.append([side() for side in sides[::step]][::step])
    return rounds


def compare(name: str, sides: tuple[str, str], rounds: list[list[Report]], value: Callable[[Report], float], **more: Any) -> list[Figure]:
    """The ratio within each round, and the two sides. `more` are fields of the ratio."""
    return [Figure(f"{name}, {' ÷ '.join(sides)}", [value(a) / value(b) for a, b in rounds], **more),
            *(Figure(f"{name}, {side}", [value(pair[n]) for pair in rounds]) for n, side in enumerate(sides))]
