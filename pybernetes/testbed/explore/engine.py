"""`explore`: runs a scenario without faults, then once for each plan, and confirms what differs.

An exploration has three phases. The setup installs everything in one cluster, whose snapshot every
run starts from. The undisturbed runs (`references.py`) yield the expected objects, the operator's
pauses and the plans. Then the plans run concurrently (`attempt.py`), each through these states:

    not run --> first run --+--> passed       the fault fired, and every step matched
                   ^        +--> not fired    in ATTEMPTS runs
                   |        +--> suspect --+--> failed       its cause is confirmed
                   |                       +--> unconfirmed  it did not differ again
                   +-----------------------+    once, if the baseline has learned to allow it

Suspects that differ alike have one cause. It is confirmed when a more patient repetition of one of
them differs in the same way, and a control, which waits as long without any fault, does not. The
baseline learns from controls and from late retries, so attempts are judged again for the report.

A run in which the test bed fails or stalls is repeated, and after RUNS_MAX its plan is not judged.
The time limit leaves unfinished plans as not run. Neither affects the results of other plans.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import field, replace
from functools import partial
from typing import TypeVar

import grpc

from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.machinery.errors import ApiError
from pybernetes.primitives.dataclass import dataclass

from ..clusters import EMPTY, ClusterPool
from ..core import findings
from ..core.plans import (
    KINDS,
    UNDISTURBED,
    Attempt,
    Plan,
    is_compared_write,
    named,
    plans_of,
    shard_of,
)
from ..core.reference import Difference
from ..core.report import Outcome, Progress, Report, Result
from ..core.reproduction import Start
from ..core.requests import RANDOM
from ..core.states import Ignores
from ..operator import Command
from ..snapshot import Snapshot
from ..webhooks import CRDS
from .attempt import REPEATS, attempt
from .installation import launch_settings, set_up
from .observer import decode
from .references import Baseline
from .run import Setting
from .scenario import ExploreError, Options, Scenario
from .tasks import Slots, task_group

R = TypeVar("R")

ATTEMPTS = 2
"""How often a plan is run until its fault fires, and then until it differs a second time."""
RUNS_MAX = 3
"""How often a run is made if the test bed fails."""
_FAILURES = (ApiError, ClusterError, OSError, grpc.RpcError)
"""How the test bed fails on a machine that is too slow or too full."""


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

    The clusters are copies of `origin`, or have its settings. `replay` says how to run the plan of
    a name. Raises ValueError for invalid options, ExploreError and ClusterError. Nothing is left
    running, also after a cancellation.
    """
    began, ignores = time.monotonic(), Ignores(options.ignore)
    launch = await launch_settings(options)
    if launch.is_exclusive:
        if (options.jobs or 1) > 1:
            raise ValueError("jobs: must be 1, because the operator has fixed ports on the host")
        options = replace(options, jobs=1)
    on_progress(Progress(0, 0, 0))
    exploration = None
    async with ClusterPool() as pool:
        limit = asyncio.timeout(options.time_limit_s)
        try:
            async with limit:
                snapshot = await _persist(partial(set_up, pool, origin, scenario, options, launch))
                records = filter(
                    None, (decode(each.key, each.value, snapshot.spec) for each in snapshot.records)
                )
                start = dict(records)
                setting = Setting(
                    scenario, command, options, launch, pool, snapshot, start, ignores
                )
                baseline = await _persist(partial(_record_baseline, setting))
                exploration = _Exploration(setting, baseline, on_progress)
                await exploration.run()
        except TimeoutError:
            if not limit.expired():
                raise
    if exploration is None:
        raise ExploreError(
            f"the time limit of {options.time_limit_s:g} s ended during the undisturbed runs"
        )
    random_namespace = options.namespace if isinstance(origin, Snapshot) else ""
    report = exploration.report(time.monotonic() - began, random_namespace)
    found = (replace(e, replay=replay((*e.plans, UNDISTURBED)[0])) for e in report.findings)
    return replace(report, findings=tuple(found))


async def _persist(
    work: Callable[[], Awaitable[R]], failures: tuple[type[Exception], ...] = _FAILURES
) -> R:
    """Repeat some work while the test bed fails. Raises ClusterError with each failure."""
    messages = []
    for _ in range(RUNS_MAX):
        try:
            return await work()
        except failures as error:
            if (task := asyncio.current_task()) and task.cancelling():  # it failed to clean up
                raise asyncio.CancelledError from error
            messages.append(f"{type(error).__name__}: {error}".removeprefix("ClusterError: "))
    raise ClusterError("; ".join(dict.fromkeys(messages)))


async def _record_baseline(setting: Setting) -> Baseline:
    baseline, options = Baseline(setting), setting.options
    for count in [1] * options.references if options.jobs == 1 else [options.references]:
        await baseline.record(count)
    return baseline


@dataclass(slots=True)
class _Cause:
    """Plans that fail alike. One of them is repeated; if it fails again, that confirms all."""

    suspects: list[Attempt]
    """The first one, and those with exactly its symptoms."""
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    confirmed: Attempt | None = None
    plans: list[Plan] = field(default_factory=list)


class _Exploration:
    def __init__(
        self, setting: Setting, baseline: Baseline, on_progress: Callable[[Progress], None]
    ) -> None:
        self._setting, self._baseline, self._on_progress = setting, baseline, on_progress
        self._slots = Slots(setting.options.jobs, self._show)
        runs, stable, options = baseline.activities, baseline.reference.stable, setting.options
        # The pods of the setup have other names in the next exploration.
        generated = (key for key, obj in setting.start.items() if "generateName" in obj["metadata"])
        stable -= {key.name[-len(RANDOM) :] for key in generated if key.namespace}
        keys = (*setting.start, *(change.key for each in runs[0] for change in each.changes))
        plans = plans_of(runs, stable, {key.name for key in keys if key.kind == CRDS.kind})
        if options.plans:  # this time, only some of the runs may have made the request
            plans += [plan for run in runs for plan in plans_of([run], stable)]
        kinds = options.faults or KINDS
        plans = [each for each in plans if each.kind in kinds]
        planned = {each.kind for each in plans}
        self._unplanned = [f"{each} needs {KINDS[each]}" for each in kinds if each not in planned]
        if not any(e.changed and is_compared_write(e) for each in runs[0] for e in each.requests):
            message = "the operator changed no object in the undisturbed runs"
            raise ExploreError(f"{message}\n{baseline.operator_report}")
        if not plans:
            raise ExploreError(f"there is no fault to try: {'; '.join(self._unplanned)}")
        plans = named(plans, options.plans) if options.plans else plans
        shard, shards = map(int, options.shard.split("/"))
        self._plans = [e for e in plans if shard_of(e, shards, options.namespace) == shard]
        self._results = {each: Result(str(each), Outcome.NOT_RUN) for each in self._plans}
        self._done = 0
        self._causes: list[_Cause] = []
        self._controls: dict[tuple[int, bool], asyncio.Task[ClusterError | None]] = {}
        self._late: set[object] = set()
        """The races that are only changes long after a step."""

    def _show(self) -> None:
        confirmed = (each.confirmed for each in self._causes if each.confirmed)
        titles = tuple(findings.title(each.plan, each.differences[0]) for each in confirmed)
        waiting = self._slots.waiting
        self._on_progress(Progress(self._done, len(self._plans), len(titles), waiting, titles))

    async def run(self) -> None:
        self._show()
        async with task_group() as self._tasks:
            for plan in self._plans:
                await self._slots.live.acquire()
                async with self._slots.working():  # queue behind the repetitions
                    self._tasks.create_task(self._explore(plan))
                await asyncio.sleep(0)

    async def _attempt(self, plan: Plan, *, is_patient: bool = False) -> Attempt:
        arguments = (self._setting, self._baseline, self._slots, plan)
        return await _persist(partial(attempt, *arguments, is_patient=is_patient), (Exception,))

    def _differences(self, of: Attempt) -> list[Difference]:
        """Judge an attempt again, by all that is known by now."""
        baseline = self._baseline
        found = findings.judged_again(of, baseline.reference)
        return [
            each
            for each in found
            if each.symptom not in baseline.violations
            and not (baseline.repeats_writes and each.path == REPEATS)
        ]

    async def _explore(self, plan: Plan) -> None:
        try:
            try:
                suspect = await self._try(plan)
            finally:
                self._slots.live.release()
            if suspect is not None:
                await self._confirm(suspect)
        except ClusterError as error:
            self._results[plan] = Result(str(plan), Outcome.ERROR, str(error))
        self._done += 1
        self._show()

    def _record(self, of: Attempt, outcome: Outcome, detail: str = "") -> None:
        self._results[of.plan] = Result(str(of.plan), outcome, detail, of.duration_s)

    async def _try(self, plan: Plan) -> Attempt | None:
        """Run a plan; return the attempt if it differs."""
        for _ in range(ATTEMPTS):
            tried = await self._attempt(plan)
            detail = str(tried.differences[0]).partition("\n")[0] if tried.differences else ""
            if tried.has_fired and not detail:
                self._record(tried, Outcome.PASSED)
                return None
            if tried.has_fired:
                self._record(tried, Outcome.NOT_RUN, f"differed, but was not repeated: {detail}")
                return tried
            if plan.kind in ("downtime", "late-watch") and tried.step >= plan.first:
                detail = f"the scenario needs the operator; {detail}" if detail else ""
                break
            if tried.previous == tried.step:  # the restart for a stale view has disturbed it
                continue
            if findings.judged_again(tried, self._baseline.reference, only_objects=True):
                self._baseline.add(tried.trace)  # it differs without a fault
        self._record(tried, Outcome.NOT_FIRED, detail)
        return None

    async def _confirm(self, suspect: Attempt, *, may_retry: bool = True) -> None:
        for cause in self._causes:
            if any(findings.is_same_cause(each, suspect) for each in cause.suspects):
                if suspect.symptoms == cause.suspects[0].symptoms:
                    cause.suspects.append(suspect)
                break
        else:
            self._causes.append(cause := _Cause([suspect]))
        async with cause.lock:
            if cause.confirmed is None and not self._is_excused(suspect):
                cause.confirmed = await self._repeat(suspect)
        if cause.confirmed is not None and self._differences(suspect):
            cause.plans.append(suspect.plan)
            self._record(suspect, Outcome.FAILED)
        elif not (may_retry and self._is_excused(suspect)):
            self._record(suspect, Outcome.UNCONFIRMED, str(suspect.differences[0]).split("\n")[0])
        elif (again := await self._try(suspect.plan)) is not None:  # the later steps are untested
            await self._confirm(again, may_retry=False)

    def _is_excused(self, suspect: Attempt) -> bool:
        """Return whether its differences, or a later retry, have turned out to be normal."""
        was_hasty = 0 < suspect.waited_s < self._baseline.patience_s - 1
        return was_hasty or not self._differences(suspect)

    async def _repeat(self, suspect: Attempt) -> Attempt | None:
        """Return a repetition that fails alike, unless an undisturbed run does so too."""
        if (key := (suspect.step, suspect.waited_s > 0)) not in self._controls:
            self._controls[key] = self._tasks.create_task(self._control(*key))
        for _ in range(ATTEMPTS):
            repeated = await self._attempt(suspect.plan, is_patient=True)
            if error := await self._controls[key]:
                raise error
            symptoms = {each.symptom for each in self._differences(suspect)}
            differences = self._differences(repeated)
            if repeated.has_fired and any(each.symptom in symptoms for each in differences):
                return replace(repeated, differences=tuple(differences))
            if self._is_excused(suspect):
                break
        return None

    async def _control(self, step: int, is_patient: bool) -> ClusterError | None:
        """Learn what an undisturbed run does if it waits as long after a step as a repetition."""
        baseline = self._baseline
        try:
            control = await self._attempt(Plan("control", step, step), is_patient=is_patient)
        except ClusterError as error:
            return error  # for the suspects; raising it would end all other plans
        for each in control.differences:
            if each.type in ("invariant", "crash", "busy", "scenario"):
                baseline.violations.setdefault(each.symptom, (control.step, each))
        if control.trace:
            before = set(baseline.reference.races)
            baseline.add(control.trace)
            if control.has_fired:
                self._late |= set(baseline.reference.races) - before
        return None

    def report(self, duration_s: float, random_namespace: str) -> Report:
        baseline, setting = self._baseline, self._setting
        steps = [each.step for each in baseline.activities[0]]
        races = baseline.reference.races
        found = findings.of_races([v for k, v in races.items() if k not in self._late], steps)
        found += [findings.of_violation(*each, steps) for each in baseline.violations.values()]
        options = setting.options
        call = options.call(setting.command, baseline.pause_s(), random_namespace)
        start = Start(setting.scenario.code, call, options.namespace)
        causes = [each for each in self._causes if each.confirmed and each.plans]
        for cause in sorted(causes, key=lambda each: [*KINDS].index(each.plans[0].kind)):
            assert cause.confirmed is not None
            if differences := self._differences(cause.confirmed):
                found.append(findings.of_attempt(cause.confirmed, differences, cause.plans, start))
            else:
                for plan in cause.plans:
                    detail = "undisturbed runs differ in the same way"
                    self._results[plan] = Result(str(plan), Outcome.UNCONFIRMED, detail)
        notes = [
            f"The ignore pattern {each} matched nothing." for each in sorted(setting.ignores.unused)
        ]
        notes += baseline.notes
        remarks = [
            *setting.scenario.notes,
            *baseline.blocked.values(),
            *(deploy.notes if (deploy := setting.launch.deploy) else ()),
        ]
        (notes if options.faults else remarks).extend(f"Not tried: {e}." for e in self._unplanned)
        if late := [str(races[each]) for each in races if each in self._late]:
            notes.append(findings.late_note(late))
        results = tuple(self._results.values())
        return Report(tuple(found), results, duration_s, tuple(notes), tuple(remarks))
