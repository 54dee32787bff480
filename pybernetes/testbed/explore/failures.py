"""Retries a run of the explorer if the test bed itself fails, as it may on an overloaded machine.

Such a failure says nothing about the operator. Every error is prefixed with the stage at which it
happened, such as "step 2".
"""

import asyncio
from collections.abc import Awaitable, Callable

from pybernetes.cluster.spec import ClusterError
from pybernetes.primitives.dataclass import dataclass

from ..clusters import cause_of
from .scenario import ExploreError

RUNS_MAX = 3
"""How often a run is tried before a failure of the test bed is reported."""
FAILURES = (ClusterError, ExploreError, ValueError)
"""The errors that `run_with_retries` raises."""


@dataclass(slots=True)
class Stage:
    """How far some work has come: setup, startup, a step, or the clean-up."""

    name: str = "setup"
    is_undisturbed: bool = False
    """Whether the run has no injected fault."""

    def __str__(self) -> str:
        return f"{self.name}, without any fault" if self.is_undisturbed else self.name


async def run_with_retries[R](work: Callable[[], Awaitable[R]], stage: Stage) -> R:
    """Return the result of `work`, which keeps `stage` up to date for error messages.

    The user's mistakes, ExploreError and ValueError, are raised at once. Anything else may be due
    to a slow or full machine, and becomes a ClusterError after RUNS_MAX failures.
    """
    messages = []
    for _ in range(RUNS_MAX):
        try:
            return await work()
        except Exception as error:
            task = asyncio.current_task()
            if task and task.cancelling():  # the clean-up after a cancellation has failed
                raise asyncio.CancelledError from error
            if isinstance(error, ExploreError):
                raise ExploreError(f"{stage}: {error}") from error.__cause__
            if isinstance(error, ValueError):
                raise ValueError(f"{stage}: {error}") from None
            messages.append(f"{stage}: {cause_of(error)}")
    raise ClusterError("; ".join(dict.fromkeys(messages)))
