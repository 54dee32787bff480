"""`explore`: the reference runs, then every plan, and the confirmation of what differed."""

import asyncio
import time
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from dataclasses import field

from pybernetes.api.core_v1 import Namespace
from pybernetes.client.connection import open_connection
from pybernetes.client.settle import NotSettledError
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.errors import AlreadyExists, ApiError

from ..accounts import FIELD_MANAGER
from ..clusters import EMPTY, ClusterPool
from ..core import findings
from ..core.plans import KINDS, Attempt, Plan, is_compared_write, plans_of
from ..core.reference import Difference
from ..core.report import Outcome, Progress, Report, Result
from ..core.reproduction import Start
from ..core.states import Ignores
from ..operator import Command
from ..settling import settle
from ..snapshot import Snapshot, take
from .attempt import REPEATS, attempt
from .observer import decode
from .references import Baseline
from .run import Setting
from .scenario import ExploreError, Options, Scenario, Target
from .tasks import Slots, task_group

ATTEMPTS = 2
"""How often a plan is run until its fault fires, and then until it differs a second time."""
CONFIRMATION_S = 10.0
"""A repetition waits this much longer, or twice as long if that is less."""


async def explore(
    scenario: Scenario,
    command: Command,
    options: Options,
    origin: ClusterSpec | Snapshot = EMPTY,
    *,
    on_progress: Callable[[Progress], None] = lambda _: None,
) -> Report:
    """Explore an operator's behaviour under single faults.

    The clusters are copies of `origin`, or have its settings. Raises ValueError for invalid
    options, ExploreError and ClusterError. Nothing is left running, also after a cancellation.
    """
    began, ignores = time.monotonic(), Ignores(options.ignore)
    on_progress(Progress(0, 0, 0))
    exploration = None
    async with ClusterPool() as pool:
        limit = asyncio.timeout(options.time_limit_s)
        try:
            async with limit:
                snapshot = await _set_up(pool, origin, scenario, options)
                records = filter(
                    None, (decode(each.key, each.value, snapshot.spec) for each in snapshot.records)
                )
                start = dict(records)
                setting = Setting(scenario, command, options, pool, snapshot, start, ignores)
                baseline = Baseline(setting)
                for count in (
                    [1] * options.references if options.jobs == 1 else [options.references]
                ):
                    await baseline.record(count)
                exploration = _Exploration(setting, baseline, on_progress)
                await exploration.run()
        except TimeoutError:
            if not limit.expired():
                raise
    if exploration is None:
        raise ExploreError(
            f"the time limit of {options.time_limit_s:g} s ended during the undisturbed runs"
        )
    return exploration.report(time.monotonic() - began)


async def _set_up(
    pool: ClusterPool, origin: ClusterSpec | Snapshot, scenario: Scenario, options: Options
) -> Snapshot:
    """Return the starting point of all runs."""
    if (
        isinstance(origin, Snapshot)
        and not scenario.setup
        and origin.namespace == options.namespace
    ):
        return origin
    async with AsyncExitStack() as stack:
        spec = await stack.enter_async_context(pool.fresh(origin))
        opening = open_connection(spec.kubeconfig, field_manager=FIELD_MANAGER)
        connection = await stack.enter_async_context(opening)
        try:
            with suppress(AlreadyExists):
                await connection.client.create(Namespace, {"metadata": {"name": options.namespace}})
        except ApiError as error:
            raise ValueError(f"namespace: {error.message}") from None
        try:
            await settle(spec, options.settle_s)
            if scenario.setup is not None:
                await scenario.setup(
                    Target(spec, connection, options.namespace, lambda: settle(spec))
                )
                await settle(spec, options.settle_s)
        except NotSettledError as error:
            raise ExploreError(f"setup: {error}") from None
        return await take(spec, options.namespace)


@dataclass(slots=True)
class _Cause:
    """Plans that fail alike. One of them is repeated; if it fails again, that confirms all."""

    first: Attempt
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    confirmed: Attempt | None = None
    plans: list[Plan] = field(default_factory=list)


class _Exploration:
    def __init__(
        self, setting: Setting, baseline: Baseline, on_progress: Callable[[Progress], None]
    ) -> None:
        self._setting, self._baseline, self._on_progress = setting, baseline, on_progress
        self._slots = Slots(setting.options.jobs, self._show)
        kinds = setting.options.faults or KINDS
        self._plans = plans_of(baseline.activities, baseline.reference.stable, kinds)
        self._results = {each: Result(str(each), Outcome.NOT_RUN) for each in self._plans}
        self._done = 0
        self._causes: list[_Cause] = []
        self._controls: dict[int, asyncio.Task[None]] = {}
        self._late: set[object] = set()
        """The races that are only changes long after a step."""

    def _show(self) -> None:
        confirmed = sum(each.confirmed is not None for each in self._causes)
        self._on_progress(Progress(self._done, len(self._plans), confirmed, self._slots.waiting))

    def _unplanned(self) -> list[str]:
        """Describe the requested kinds of fault that have no plan."""
        kinds = set(self._setting.options.faults) - {each.kind for each in self._plans}
        return [f"{kind} needs {KINDS[kind]}" for kind in sorted(kinds)]

    async def run(self) -> None:
        requests = [request for each in self._baseline.activities[0] for request in each.requests]
        if not any(each.changed and is_compared_write(each) for each in requests):
            message = "the operator changed no object in the undisturbed runs"
            raise ExploreError(f"{message}\n{self._baseline.operator_report}")
        if not self._plans:
            raise ExploreError(f"there is no fault to try: {'; '.join(self._unplanned())}")
        self._show()
        async with task_group() as self._tasks:
            for plan in self._plans:
                await self._slots.live.acquire()
                async with self._slots.working(plan):  # queue behind the repetitions
                    self._tasks.create_task(self._explore(plan))
                await asyncio.sleep(0)

    async def _attempt(self, plan: Plan, *, is_patient: bool = False) -> Attempt:
        patience_s = self._baseline.patience_s
        patience_s += min(CONFIRMATION_S, patience_s) if is_patient else 0
        return await attempt(self._setting, self._baseline, self._slots, plan, patience_s)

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
            suspect = await self._try(plan)
        finally:
            self._slots.live.release()
        if suspect is not None:
            await self._confirm(suspect)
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
            if findings.judged_again(tried, self._baseline.reference, only_objects=True):
                self._baseline.add(tried.trace)  # it differs without a fault
        self._record(tried, Outcome.NOT_FIRED, detail)
        return None

    async def _confirm(self, suspect: Attempt, *, may_retry: bool = True) -> None:
        alike = (each for each in self._causes if findings.is_same_cause(each.first, suspect))
        if (cause := next(alike, None)) is None:
            self._causes.append(cause := _Cause(suspect))
        async with cause.lock:
            if cause.confirmed is None:
                cause.confirmed = await self._repeat(suspect)
        if cause.confirmed is not None and self._differences(suspect):
            cause.plans.append(suspect.plan)
            self._record(suspect, Outcome.FAILED)
        elif self._differences(suspect) or not may_retry:
            self._record(suspect, Outcome.UNCONFIRMED, str(suspect.differences[0]).split("\n")[0])
        elif (again := await self._try(suspect.plan)) is not None:  # the later steps are untested
            await self._confirm(again, may_retry=False)

    async def _repeat(self, suspect: Attempt) -> Attempt | None:
        """Return a repetition that fails alike, unless an undisturbed run does so too."""
        if suspect.step not in self._controls:
            self._controls[suspect.step] = self._tasks.create_task(self._control(suspect.step))
        for _ in range(ATTEMPTS):
            repeated = await self._attempt(suspect.plan, is_patient=True)
            await self._controls[suspect.step]
            symptoms = {each.symptom for each in self._differences(suspect)}
            if not symptoms:
                break
            if repeated.has_fired and any(
                each.symptom in symptoms for each in self._differences(repeated)
            ):
                return repeated
        return None

    async def _control(self, step: int) -> None:
        """Learn what an undisturbed run does if it waits as long after a step as a repetition."""
        baseline = self._baseline
        control = await self._attempt(Plan("control", step, step), is_patient=True)
        for each in control.differences:
            if each.type in ("invariant", "crash", "busy", "scenario"):
                baseline.violations.setdefault(each.symptom, (control.step, each))
        if control.trace:
            before = set(baseline.reference.races)
            baseline.add(control.trace)
            if control.has_fired:
                self._late |= set(baseline.reference.races) - before

    def report(self, duration_s: float) -> Report:
        baseline, setting = self._baseline, self._setting
        steps = [each.step for each in baseline.activities[0]]
        races = baseline.reference.races
        found = findings.of_races([v for k, v in races.items() if k not in self._late], steps)
        found += [findings.of_violation(*each, steps) for each in baseline.violations.values()]
        start = Start(
            setting.scenario.code, setting.options.call(setting.command), setting.options.namespace
        )
        causes = [each for each in self._causes if each.confirmed and each.plans]
        for cause in sorted(causes, key=lambda each: self._plans.index(each.plans[0])):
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
        notes += [f"Not tried: {each}." for each in self._unplanned()]
        if late := [str(races[each]) for each in races if each in self._late]:
            notes.append(findings.late_note(late))
        return Report(tuple(found), tuple(self._results.values()), duration_s, tuple(notes))
