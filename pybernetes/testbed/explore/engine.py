"""The main loop of `pybernetes explore`, which finds the faults that an operator mishandles.

It runs a scenario without faults, then once for each plan, and confirms every result that differs:

1. The setup (`installation.py`) installs everything in one cluster. All runs start from its
   snapshot.
2. The undisturbed runs (`references.py`) yield the baseline: the expected objects, the operator's
   pauses, and the requests from which the plans are derived.
3. The plans run concurrently (`attempt.py`). A suspect is repeated *patiently*: the operator gets
   more time to recover. Meanwhile a control runs, and the baseline learns from it: what differs in
   a control too is no bug.

This module decides what to run next; `core/ledger.py` decides what the runs mean. Neither a failure
of the test bed (`failures.py`) nor the time limit affects the results of other plans.
"""

import asyncio
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from pybernetes.cluster.spec import ClusterSpec
from pybernetes.machinery.redaction import Redactor

from ..clusters import EMPTY, ClusterPool
from ..core import findings
from ..core.ledger import Ledger
from ..core.plans import KINDS, UNDISTURBED, Attempt, Plan
from ..core.report import Progress, Report
from ..core.reproduction import Start
from ..operator import Command
from ..snapshot import Snapshot
from .attempt import run_attempt
from .failures import FAILURES, Stage, run_with_retries
from .installation import prepare
from .references import Baseline, record_baseline
from .run import SharedSetup
from .scenario import ExploreError, Options, Scenario
from .tasks import Slots, task_group

TRIES_MAX = 2
"""The limit on the runs that try to fire a plan's fault, and on a suspect's repetitions."""


async def explore(
    scenario: Scenario,
    command: Command,
    options: Options,
    origin: ClusterSpec | Snapshot = EMPTY,
    *,
    on_progress: Callable[[Progress], None] = lambda _: None,
    replay: Callable[[str], str] = lambda _: "",
) -> Report:
    """Explore an operator's behaviour under single faults.

    The clusters are copies of `origin`, or have its settings. `replay` takes a plan's name, and
    returns the text that tells the user how to run that plan again. Raises ValueError for invalid
    options, ExploreError and ClusterError. Nothing is left running, also after a cancellation.
    """
    began = time.monotonic()
    stage = Stage()
    exploration = None
    redactor = Redactor()
    on_progress(Progress(done=0, total=0, findings=0))
    async with ClusterPool() as pool:
        try:
            async with asyncio.timeout(options.time_limit_s):
                preparing = partial(prepare, pool, origin, scenario, command, options)
                shared = await run_with_retries(preparing, stage)
                redactor = shared.redactor
                stage = Stage("startup", is_undisturbed=True)
                baseline = await run_with_retries(partial(record_baseline, shared, stage), stage)
                exploration = _Exploration(shared, baseline, on_progress)
                await exploration.run()
        except ExploreError as error:  # it may quote the operator's output
            raise ExploreError(redactor.redact(str(error))) from error.__cause__
        except TimeoutError:  # the time limit; the runs' own timeouts have become ClusterErrors
            if exploration is None:
                message = f"{stage}: the time limit of {options.time_limit_s:g} s has ended"
                raise ExploreError(message) from None
    # The report's test code must not contain a generated namespace name; it says `pyb.namespace`
    # instead.
    random_namespace = options.namespace if isinstance(origin, Snapshot) else ""
    report = exploration.report(time.monotonic() - began, random_namespace)
    replayable = []
    for finding in report.findings:
        plan_name = finding.plans[0] if finding.plans else UNDISTURBED
        replayable.append(replace(finding, replay=replay(plan_name)))
    return replace(report, findings=tuple(replayable)).redacted(redactor)


class _Exploration:
    """Runs all plans, once the baseline is known. `report` works even if `run` was cancelled."""

    def __init__(
        self, shared: SharedSetup, baseline: Baseline, on_progress: Callable[[Progress], None]
    ) -> None:
        self._shared = shared
        self._baseline = baseline
        self._on_progress = on_progress
        self._plans, self._untried_reasons = baseline.plans()  # why some fault kinds have no plan
        self._ledger = Ledger(self._plans, baseline.judge)
        self._slots = Slots(shared.options.jobs, self._report_progress)
        self._finding_titles: tuple[str, ...] = ()
        self._suspect_locks: list[tuple[Attempt, asyncio.Lock]] = []
        """Suspects with the same cause share a lock: one repetition may confirm them all."""
        self._control_tasks: dict[tuple[int, bool], asyncio.Task[Exception | None]] = {}
        """The control runs, by step and by whether they are patient. Suspects share them."""

    async def run(self) -> None:
        """Start a task for each plan as slots become free, and wait for all of them."""
        self._report_progress()
        async with task_group() as tasks:
            self._tasks = tasks
            for plan in self._plans:
                await self._slots.live.acquire()  # `_explore_plan` releases it
                # The task takes its own slot. Waiting for one here lets repetitions go first.
                async with self._slots.hold():
                    self._tasks.create_task(self._explore_plan(plan))
                await asyncio.sleep(0)  # lets the new task queue for a slot before the next plan

    def _report_progress(self) -> None:
        self._on_progress(
            Progress(
                done=self._ledger.done,
                total=len(self._plans),
                findings=len(self._finding_titles),
                waiting=self._slots.waiting,
                titles=tuple(map(self._shared.redactor.redact, self._finding_titles)),
            )
        )

    async def _explore_plan(self, plan: Plan) -> None:
        """Take one plan to its verdict."""
        try:
            try:
                await self._run_until_fired(plan)
            finally:
                self._slots.live.release()
            await self._confirm(plan)
            suspect = self._ledger.suspect(plan)
            if suspect and self._baseline.excuses(suspect):
                # The baseline has since learned that the difference is normal, or that the operator
                # needs more time. The run stopped at that difference, so start over.
                await self._run_until_fired(plan)
                await self._confirm(plan)
            self._ledger.finish(plan)
        except FAILURES as error:
            self._ledger.finish(plan, str(error))
        confirmed = (group[0] for group in self._ledger.groups())  # one run for each finding
        self._finding_titles = tuple(
            findings.title(first.plan, first.differences[0]) for first in confirmed
        )
        self._report_progress()

    async def _run_until_fired(self, plan: Plan) -> None:
        """Run a plan until its fault fires, at most TRIES_MAX times.

        It is not retried if the scenario cannot go on while the plan holds the operator back
        (`needs_operator`). Otherwise a run whose fault did not fire counts as undisturbed, and may
        explain the differences of other runs.
        """
        for _ in range(TRIES_MAX):
            attempt = await self._run_once(plan)
            self._ledger.record(attempt)
            if attempt.has_fired or attempt.needs_operator:
                return
            self._baseline.learn_from_unfired(attempt)
            self._ledger.judge_again()

    async def _confirm(self, plan: Plan) -> None:
        """Repeat a plan for as long as it is a suspect."""
        if (suspect := self._ledger.suspect(plan)) is None:
            return
        async with self._lock_for_cause(suspect):
            for _ in range(TRIES_MAX):
                suspect = self._ledger.suspect(plan)
                if suspect is None or self._baseline.excuses(suspect):
                    return
                control = self._ensure_control(suspect)
                repetition = await self._run_once(plan, is_patient=True)
                if error := await control:
                    raise error
                self._ledger.record_repetition(repetition)

    def _lock_for_cause(self, suspect: Attempt) -> asyncio.Lock:
        """Register a suspect, and return the lock that it shares with those of the same cause."""
        shared_locks = (
            lock for other, lock in self._suspect_locks if findings.is_same_cause(other, suspect)
        )
        lock = next(shared_locks, asyncio.Lock())
        self._suspect_locks.append((suspect, lock))
        return lock

    def _ensure_control(self, suspect: Attempt) -> asyncio.Task[Exception | None]:
        """Return the control run for a suspect's step, starting it unless another suspect has."""
        has_waited = suspect.waited_s > 0
        key = (suspect.step, has_waited)
        if key not in self._control_tasks:
            control = self._run_control(suspect.step, is_patient=has_waited)
            self._control_tasks[key] = self._tasks.create_task(control)
        return self._control_tasks[key]

    async def _run_control(self, step: int, is_patient: bool) -> Exception | None:
        """Run without a fault, pause after `step` like a repetition, and update the baseline."""
        try:
            plan = Plan("control", first=step, last=step)
            control = await self._run_once(plan, is_patient=is_patient)
        except FAILURES as error:
            return error  # for the suspects; raising it would end all other plans
        self._baseline.learn_from_control(control)
        self._ledger.judge_again()
        return None

    async def _run_once(self, plan: Plan, *, is_patient: bool = False) -> Attempt:
        stage = Stage(is_undisturbed=plan.kind == "control")
        attempt = partial(
            run_attempt,
            self._shared,
            self._baseline,
            self._slots,
            plan,
            stage,
            is_patient=is_patient,
        )
        return await run_with_retries(attempt, stage)

    def report(self, duration_s: float, random_namespace: str) -> Report:
        """Return the findings so far, each with the code of a test that reproduces it."""
        baseline = self._baseline
        shared = self._shared
        options = self._shared.options
        operator_call = options.operator_call_code(
            shared.command, baseline.pause_s(), random_namespace
        )
        test_start = Start(shared.scenario.code, operator_call, options.namespace)
        self._ledger.judge_again()
        # A group holds the runs that show one finding. The report is sorted by kind of fault.
        kind_order = list(KINDS)
        groups = sorted(self._ledger.groups(), key=lambda runs: kind_order.index(runs[0].plan.kind))
        all_findings = (
            *baseline.findings_without_fault(),
            *(findings.for_attempts(group, test_start) for group in groups),
        )
        # Notes are about settings without effect and fields that were not compared; remarks need no
        # action from the user.
        unused = sorted(shared.ignores.unused)
        notes = [f"The ignore pattern {pattern} matched nothing." for pattern in unused]
        notes += baseline.notes
        remarks = [*shared.scenario.notes, *baseline.blocked_pods.values()]
        if shared.launch_settings.deploy:
            remarks += shared.launch_settings.deploy.notes
        untried = [f"Not tried: {reason}." for reason in self._untried_reasons]
        if options.faults:  # the user has asked for these kinds of fault
            notes += untried
        else:
            remarks += untried
        if baseline.late_races:  # undisturbed runs changed something long after a step
            notes.append(findings.late_note([*map(str, baseline.late_races.values())]))
        return Report(
            findings=all_findings,
            results=self._ledger.results(),
            duration_s=duration_s,
            notes=tuple(notes),
            remarks=tuple(remarks),
        )
