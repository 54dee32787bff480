"""The undisturbed runs, and what is learned from them.

The first runs are patient: a step ends only after a long time without progress. The pauses after
which they did make progress, such as sleeps and requeues, tell all later runs how long to wait.
"""

import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from typing import TypeVar

from ..core import findings, history
from ..core.client_configs import CRD
from ..core.plans import (
    KINDS,
    Activity,
    Attempt,
    Plan,
    is_compared_write,
    named,
    plans_of,
    shard_of,
)
from ..core.reference import Difference, Race, Reference
from ..core.report import Finding
from ..core.requests import RANDOM
from ..core.states import State
from ..operator import first_of
from .failures import Stage
from .run import REPEATS, Run, Setting, Stuck, running
from .scenario import KOPF_RETRY_S, RETRY_S, ExploreError
from .tasks import task_group

R = TypeVar("R")

RETRY_MARGIN = 1.1
"""Retry delays have jitter."""
LINGER = 1.5
"""Every undisturbed run waits this many quiet times more for a timer."""
PATIENT_S = 10.0
"""A patient run waits this long for one, or as many quiet times if that is less."""
CONFIRMATION_S = 10.0
"""A difference must outlast the retry delay by this much, or by that delay if it is less."""
REQUEUE_S = 30.0
"""Unless the user states the retry delay, it must also outlast this common one."""
PORT_ADVICE = (
    "Several copies of the operator run at once. Turn off the ports that it listens on, or run one"
    " job at a time."
)


class Baseline:
    """What the operator does without faults. It grows with every undisturbed run."""

    reference: Reference
    _operator_report: str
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
        self.transient: set[int] = set()
        """The steps whose assertions hold only for a while."""
        self.late: dict[object, Race] = {}
        """The races that are only changes long after a step."""
        self.notes: dict[str, None] = {}
        self.blocked: dict[str, str] = {}
        """By reason, a pod that cannot start: what the operator does afterwards has no plans."""
        self._pauses: defaultdict[int, list[list[float]]] = defaultdict(list)
        """Those of each step in each run."""
        self._rested_at: dict[Run, float] = {}
        self._retry_s = 0.0
        self._is_kopf = False
        self._together = 1

    def pause_s(self, step: int | None = None) -> float:
        """Return a time that outlasts every pause of a step, or of all steps; 0 without any."""
        steps = [*self._pauses] if step is None else [step]
        pauses = (pause for each in steps for run in self._pauses[each] for pause in run)
        return max(pauses, default=0) * RETRY_MARGIN

    @property
    def patience_s(self) -> float:
        """How long a run that differs is given to catch up."""
        return max(self._stated_s, self._retry_s)

    @property
    def confirmation_s(self) -> float:
        """How long a difference must last to be reported."""
        options = self._setting.options
        stated_s = self._stated_s
        least_s = REQUEUE_S * RETRY_MARGIN if options.retry_delay_s is None else 0
        return max(stated_s + min(CONFIRMATION_S, stated_s), least_s)

    @property
    def _stated_s(self) -> float:
        options = self._setting.options
        default_s = KOPF_RETRY_S if self._is_kopf else RETRY_S
        retry_s = default_s if options.retry_delay_s is None else options.retry_delay_s
        pauses_s = max((sum(run) for each in self._pauses.values() for run in each), default=0)
        return (retry_s + pauses_s) * RETRY_MARGIN + options.quiet_s

    def saw_retry(self, after_s: float) -> None:
        """Learn that a run has caught up after so long."""
        if after_s > self.patience_s:
            self._retry_s = self.confirmation_s

    def plans(self) -> tuple[list[Plan], list[str]]:
        """Return the plans that the options select, and why some kinds of fault have none.

        Raises ExploreError and ValueError.
        """
        runs = self.activities
        start = self._setting.start
        options = self._setting.options
        if not any(e.changed and is_compared_write(e) for each in runs[0] for e in each.requests):
            message = "the operator changed no object in the undisturbed runs"
            raise ExploreError(f"{message}\n{self._operator_report}")
        # The pods of the setup have other names in the next exploration.
        generated = (key for key, obj in start.items() if "generateName" in obj["metadata"])
        stable = self.reference.stable - {e.name[-len(RANDOM) :] for e in generated if e.namespace}
        keys = (*start, *(change.key for each in runs[0] for change in each.changes))
        plans = plans_of(runs, stable, {key.name for key in keys if key.kind == CRD})
        if options.plans:  # this time, only some of the runs may have made the request
            plans += [plan for run in runs for plan in plans_of([run], stable)]
        kinds = options.faults or KINDS
        plans = [each for each in plans if each.kind in kinds]
        planned = {each.kind for each in plans}
        untried = [f"{each} needs {KINDS[each]}" for each in kinds if each not in planned]
        if not plans:
            raise ExploreError(f"there is no fault to try: {'; '.join(untried)}")
        plans = named(plans, options.plans) if options.plans else plans
        shard, shards = map(int, options.shard.split("/"))
        return [e for e in plans if shard_of(e, shards, options.namespace) == shard], untried

    def judge(self, attempt: Attempt) -> list[Difference]:
        """Return the differences of an attempt that no undisturbed run so far has had."""
        return [
            each
            for each in findings.judged_again(attempt, self.reference)
            if each.symptom not in self.violations
            and not (self.repeats_writes and each.path == REPEATS)
        ]

    def excuses(self, suspect: Attempt) -> bool:
        """Return whether its differences, or a later retry, have turned out to be normal."""
        was_hasty = 0 < suspect.waited_s < self.patience_s - 1
        return was_hasty or not self.judge(suspect)

    def own_findings(self) -> list[Finding]:
        """Return what is wrong without any fault."""
        steps = [each.step for each in self.activities[0]]
        races = [race for key, race in self.reference.races.items() if key not in self.late]
        violations = (findings.of_violation(*each, steps) for each in self.violations.values())
        return [*findings.of_races(races, steps), *violations]

    def learn_from_unfired(self, attempt: Attempt) -> None:
        """Learn from a run whose fault never fired, if its objects differ nevertheless."""
        has_restarted = attempt.previous == attempt.step  # for a stale view, which disturbs it
        if not has_restarted and findings.judged_again(attempt, self.reference, only_objects=True):
            self._add(attempt.trace)

    def learn_from_control(self, control: Attempt) -> None:
        """Learn from an undisturbed run that has waited as long as a repetition."""
        for each in control.differences:
            if each.type in ("invariant", "crash", "busy", "scenario"):
                self.violations.setdefault(each.symptom, (control.step, each))
        if control.trace:
            before = self.reference.races
            self._add(control.trace)
            if control.has_fired:
                self.late |= {
                    k: race for k, race in self.reference.races.items() if k not in before
                }

    def _add(self, trace: Sequence[State]) -> None:
        self._traces.append([*trace])
        self._learn()

    def _learn(self) -> None:
        setting = self._setting
        self.reference = Reference(setting.start, self._traces, setting.ignores, self._together)

    async def record(self, count: int, stage: Stage) -> None:
        """Make reference runs, which take each step together. Raises ExploreError."""
        runs: list[Run] = []
        async with AsyncExitStack() as stack:
            for _ in range(count):
                runs.append(await stack.enter_async_context(running(self._setting, stage)))
            traces: list[list[State]] = [[] for _ in runs]
            self._traces += traces
            self._together = count
            await _each(runs, Run.start)
            while True:
                await self._settle(runs, traces)
                for run in runs:
                    for each in run.violations():
                        self.violations.setdefault(each.symptom, (len(run.activities), each))
                    self._end_step(run)
                if not all(goes_on := await _each(runs, Run.next_step)):
                    break
            self.activities += [run.activities for run in runs]
            if any(goes_on) or len(set(map(len, self.activities))) > 1:
                raise ExploreError("the scenario must have the same number of steps in every run")
        self._operator_report = runs[0].operator.report()

    def _end_step(self, run: Run) -> None:
        """Leave out the requests that the operator made only because the run waited so long."""
        end = max((self._rested_at.pop(run), *run.progress()))
        run.end_step()
        run.observer.end_step()
        kept = (
            each
            for each in run.activities[-1].requests
            if each.time <= end or each.verb == "watch" or each.allows_stale
        )
        run.activities[-1] = replace(run.activities[-1], requests=tuple(kept))

    async def _finish_step(self, run: Run) -> None:
        """Wait until an undisturbed step is over, and learn its pauses. Raises Stuck."""
        step = len(run.activities)
        began = time.monotonic()
        quiet_s = self._setting.options.quiet_s
        ignores = self._setting.ignores
        if unmet := await run.until_asserted():
            raise Stuck(unmet[0])
        self.repeats_writes |= await run.rest(quiet_s) is not None
        self._rested_at[run] = time.monotonic()
        self._is_kopf |= "kopf" in " ".join(run.operator.command) or run.observer.has_seen_kopf
        wait_s = max(self.pause_s(step), quiet_s * LINGER)
        if not any(each.verb == "watch" for each in run.operator.proxy.requests):
            wait_s = max(wait_s, self.patience_s)  # it polls
        if not self.activities and (run.observer.history or not step):
            wait_s = max(wait_s, PATIENT_S * RETRY_MARGIN * min(1, quiet_s))
        if not await run.outlast(wait_s):
            for pattern in history.periodic(run.observer.history, ignores, quiet_s):
                ignores.add(pattern)
                self.notes[f"Not compared, because it changes periodically: {pattern}"] = None
        watches = [each.time for each in run.operator.proxy.requests if each.verb == "watch"]
        times = [began, *run.progress(), *(() if step else watches[:1])]
        if max(times) > self._rested_at[run] + self._setting.options.settle_s:
            self.notes[f"Objects keep changing after step {step}, so it has no clear end."] = None
        else:
            self._pauses[step].append(history.pauses(times, quiet_s))
        for pod, reason, message in history.blocked_pods(run.observer.history):
            remark = f"After step {step}, {pod} cannot start: {message or reason}"
            self.blocked.setdefault(reason, remark)
        if await run.unmet():
            self.transient.add(step)

    async def _settle(self, runs: list[Run], traces: list[list[State]]) -> None:
        """Record the state after a step. Runs that disagree get the time to catch up."""
        await _each(runs, self._finish_step)
        step = len(traces[0])
        deadline = time.monotonic() + self.confirmation_s
        while True:
            for run, trace in zip(runs, traces, strict=True):
                trace[step:] = [run.observer.state()]
            self._learn()
            if not any(each.step == step for each in self.reference.races.values()):
                return
            if (left_s := deadline - time.monotonic()) <= 0:
                for run in runs:
                    run.observer.check_not_stalled()
                return
            await first_of(*(run.wait_for_change(left_s) for run in runs))
            await _each(runs, lambda run: run.rest(self._setting.options.quiet_s))


async def record_baseline(setting: Setting, stage: Stage) -> Baseline:
    """Make all reference runs. Raises ExploreError."""
    baseline = Baseline(setting)
    options = setting.options
    for count in [1] * options.references if options.jobs == 1 else [options.references]:
        await baseline.record(count, stage)
    return baseline


async def _each(runs: Sequence[Run], work: Callable[[Run], Awaitable[R]]) -> list[R]:
    """Do the same in all runs at once. Raises ExploreError."""

    async def perform(run: Run) -> R:
        try:
            return await work(run)
        except Stuck as stuck:
            run.observer.check_not_stalled()
            message = str(stuck)
            if stuck.difference.type != "crash":
                message += f"\n{run.operator.report()}"
            if len(runs) > 1 and "address already in use" in run.operator.output.lower():
                message += f"\n{PORT_ADVICE}"
            raise ExploreError(message) from stuck.__cause__

    async with task_group() as tasks:
        results = [tasks.create_task(perform(run)) for run in runs]
    return [each.result() for each in results]
