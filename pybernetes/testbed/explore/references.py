"""The undisturbed runs, and what is learned from them."""

import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from typing import TypeVar

from ..core.plans import Activity
from ..core.reference import Difference, Reference
from ..core.states import State
from ..operator import first_of
from .run import Run, Setting, Stuck, running
from .scenario import KOPF_RETRY_S, RETRY_S, ExploreError
from .tasks import task_group

R = TypeVar("R")

RETRY_MARGIN = 1.1
"""Retry delays have jitter."""
LINGER, LINGERS_MAX = 1.5, 5
"""A reference waits this many quiet times more for a timer, but not for ever for a periodic one."""
PORT_ADVICE = (
    "Several copies of the operator run at once. Turn off the ports that it listens on, or run one"
    " job at a time."
)


class Baseline:
    """What the operator does without faults. It grows with every undisturbed run."""

    reference: Reference
    operator_report: str
    """The refused requests and the output of a reference run."""

    def __init__(self, setting: Setting) -> None:
        self._setting = setting
        self._traces: list[list[State]] = []
        self.activities: list[list[Activity]] = []
        """Those of each reference run."""
        self.violations: dict[object, tuple[int, Difference]] = {}
        """The step at which an invariant was first violated, by symptom."""
        self.repeats_writes = False
        """Whether the operator keeps making writes that have no effect."""
        self._is_kopf = False
        self._together = 1

    @property
    def patience_s(self) -> float:
        """How long a run that differs is given to catch up."""
        options = self._setting.options
        default_s = KOPF_RETRY_S if self._is_kopf else RETRY_S
        retry_s = default_s if options.retry_delay_s is None else options.retry_delay_s
        return retry_s * RETRY_MARGIN + options.quiet_s

    def add(self, trace: Sequence[State]) -> None:
        """Learn from the states of another undisturbed run."""
        self._traces.append([*trace])
        self._learn()

    def _learn(self) -> None:
        setting = self._setting
        self.reference = Reference(setting.start, self._traces, setting.ignores, self._together)

    async def record(self, count: int) -> None:
        """Make reference runs, which take each step together. Raises ExploreError."""
        runs: list[Run] = []
        async with AsyncExitStack() as stack:
            for _ in range(count):
                runs.append(await stack.enter_async_context(running(self._setting)))
            traces: list[list[State]] = [[] for _ in runs]
            self._traces += traces
            self._together = count
            await _each(runs, Run.start)
            while True:
                await self._settle(runs, traces)
                for run in runs:
                    for each in run.violations():
                        self.violations.setdefault(each.symptom, (len(run.activities), each))
                    run.end_step()
                    run.observer.end_step()
                if not all(goes_on := await _each(runs, Run.next_step)):
                    break
        self.operator_report = runs[0].operator.report()
        self.activities += [run.activities for run in runs]
        if any(goes_on) or len(set(map(len, self.activities))) > 1:
            raise ExploreError("the scenario must have the same number of steps in every run")

    async def _settle(self, runs: list[Run], traces: list[list[State]]) -> None:
        """Record the state after a step. Runs that disagree get the time to catch up."""
        step, deadline = len(traces[0]), None
        while True:
            self.repeats_writes |= any(await _each(runs, self.rest))
            for run, trace in zip(runs, traces, strict=True):
                trace[step:] = [run.observer.state()]
            self._learn()
            races = [each for each in self.reference.races.values() if each.step == step]
            deadline = deadline or time.monotonic() + self.patience_s
            left_s = deadline - time.monotonic()
            if left_s <= 0 or not (races and len(self._traces) > 1):
                return
            await first_of(*(run.wait_for_change(left_s) for run in runs))

    async def rest(self, run: Run) -> bool:
        """Wait until an undisturbed step is over; return whether the operator repeats a write."""
        options = self._setting.options
        repeated = await run.rest(options.quiet_s)
        self._is_kopf |= "kopf" in " ".join(run.operator.command) or run.observer.has_seen_kopf
        if not any(each.verb == "watch" for each in run.operator.proxy.requests):
            return (
                await run.rest(min(self.patience_s, options.settle_s / 2)) is not None
            )  # it polls
        for _ in range(LINGERS_MAX):
            await run.wait_for_change(options.quiet_s * LINGER)
            if not run.observer.has_changed.is_set():
                break
            repeated = await run.rest(options.quiet_s)
        return repeated is not None


async def _each(runs: Sequence[Run], work: Callable[[Run], Awaitable[R]]) -> list[R]:
    """Do the same in all runs at once. Raises ExploreError."""

    async def perform(run: Run) -> R:
        try:
            return await work(run)
        except Stuck as stuck:
            step = len(run.activities)
            message = f"{f'step {step}' if step else 'startup'}, without any fault: {stuck}"
            if stuck.difference.type != "crash":
                message += f"\n{run.operator.report()}"
            if len(runs) > 1 and "address already in use" in run.operator.output.lower():
                message += f"\n{PORT_ADVICE}"
            raise ExploreError(message) from stuck.__cause__

    async with task_group() as tasks:
        results = [tasks.create_task(perform(run)) for run in runs]
    return [each.result() for each in results]
