"""The differences that docs/differences.md allows, by the names of its rows."""

from collections.abc import Callable

from pybernetes.primitives.dataclass import dataclass

from .outcomes import Observation
from .steps import History, Step


@dataclass(frozen=True, slots=True)
class Difference:
    """A step whose observations disagree."""

    history: History
    index: int
    ours: Observation
    reference: Observation
    is_rootless: bool = False

    @property
    def step(self) -> Step:
        return self.history.steps[self.index]


ROWS: dict[str, Callable[[Difference], bool]] = {}


def listed_row(difference: Difference) -> str:
    """Return the row that allows a difference; empty if none does."""
    return next((row for row, allows in ROWS.items() if allows(difference)), "")
