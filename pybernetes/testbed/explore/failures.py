"""Repeats work while the test bed fails, and says of every failure when it happened."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import TypeVar

from pybernetes.cluster.spec import ClusterError
from pybernetes.primitives.dataclass import dataclass

from ..clusters import cause_of
from .scenario import ExploreError

R = TypeVar("R")

RUNS_MAX = 3
"""How often a run is made if the test bed fails."""
FAILURES = (ClusterError, ExploreError, ValueError)
"""All that `persist` raises."""


@dataclass(slots=True)
class Stage:
    """How far some work has come: setup, startup, a step, or the clean-up."""

    name: str = "setup"
    is_undisturbed: bool = False

    def __str__(self) -> str:
        return f"{self.name}, without any fault" if self.is_undisturbed else self.name


async def persist(work: Callable[[], Awaitable[R]], stage: Stage) -> R:
    """Return the result of some work that keeps `stage` up to date. Each error starts with that.

    The user's mistakes, ExploreError and ValueError, are raised at once. Anything else may be due
    to a slow or full machine, and becomes a ClusterError after RUNS_MAX failures.
    """
    messages = []
    for _ in range(RUNS_MAX):
        try:
            return await work()
        except Exception as error:
            if (task := asyncio.current_task()) and task.cancelling():  # it failed to clean up
                raise asyncio.CancelledError from error
            if isinstance(error, ExploreError):
                raise ExploreError(f"{stage}: {error}") from error.__cause__
            if isinstance(error, ValueError):
                raise ValueError(f"{stage}: {error}") from None
            messages.append(f"{stage}: {cause_of(error)}")
    raise ClusterError("; ".join(dict.fromkeys(messages)))
