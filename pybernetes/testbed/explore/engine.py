"""`explore`: runs a scenario without faults, then once for each plan, and confirms what differs.

1. The setup (`installation.py`) installs everything in one cluster. All runs start from its
   snapshot.
2. The undisturbed runs (`references.py`) yield the baseline: the expected objects, the operator's
   pauses, and the requests from which the plans are derived.
3. The plans run concurrently (`attempt.py`). One that differs is a suspect, and is repeated with
   more patience. Meanwhile a control waits as long without any fault, and the baseline learns from
   it: what differs in a control too is no bug.

This module decides what to run next; `core/ledger.py` decides what the runs mean. Neither a failure
of the test bed (`failures.py`) nor the time limit affects the results of other plans.
"""

import asyncio
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from pybernetes.cluster.spec import ClusterSpec

from ..clusters import EMPTY, ClusterPool
from ..core import findings
from ..core.ledger import Ledger
from ..core.plans import KINDS, UNDISTURBED, Attempt, Plan
from ..core.report import Progress, Report
from ..core.reproduction import Start
from ..operator import Command
from ..snapshot import Snapshot
from .attempt import attempt
from .failures import FAILURES, Stage, persist
from .installation import prepare
from .references import Baseline, record_baseline
from .run import Setting
from .scenario import ExploreError, Options, Scenario
from .tasks import Slots, task_group

ATTEMPTS = 2
"""How often a plan is run until its fault fires, and then until it differs a second time."""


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
    began = time.monotonic()
    stage = Stage()
    exploration = None
    on_progress(Progress(0, 0, 0))
    async with ClusterPool() as pool:
        try:
            async with asyncio.timeout(options.time_limit_s):
                preparing = partial(prepare, pool, origin, scenario, command, options)
                setting = await persist(preparing, stage)
                stage = Stage("startup", is_undisturbed=True)
                baseline = await persist(partial(record_baseline, setting, stage), stage)
                exploration = _Exploration(setting, baseline, on_progress)
                await exploration.run()
        except TimeoutError:  # `persist` has converted all others
            if exploration is None:
                message = f"{stage}: the time limit of {options.time_limit_s:g} s has ended"
                raise ExploreError(message) from None
    random_namespace = options.namespace if isinstance(origin, Snapshot) else ""
    report = exploration.report(time.monotonic() - began, random_namespace)
    found = (replace(e, replay=replay((*e.plans, UNDISTURBED)[0])) for e in report.findings)
    return replace(report, findings=tuple(found))


class _Exploration:
    def __init__(
        self, setting: Setting, baseline: Baseline, on_progress: Callable[[Progress], None]
    ) -> None:
        self._setting = setting
        self._baseline = baseline
        self._on_progress = on_progress
        self._plans, self._untried = baseline.plans()
        self._ledger = Ledger(self._plans, baseline.judge)
        self._slots = Slots(setting.options.jobs, self._show)
        self._titles: tuple[str, ...] = ()
        self._turns: list[tuple[Attempt, asyncio.Lock]] = []
        """Suspects with the same cause share a lock: one repetition may confirm them all."""
        self._controls: dict[tuple[int, bool], asyncio.Task[Exception | None]] = {}

    async def run(self) -> None:
        self._show()
        async with task_group() as self._tasks:
            for plan in self._plans:
                await self._slots.live.acquire()
                async with self._slots.working():  # queue behind the repetitions
                    self._tasks.create_task(self._explore(plan))
                await asyncio.sleep(0)

    def _show(self) -> None:
        done = self._ledger.done
        total = len(self._plans)
        titles = self._titles
        self._on_progress(Progress(done, total, len(titles), self._slots.waiting, titles))

    async def _explore(self, plan: Plan) -> None:
        try:
            try:
                await self._try(plan)
            finally:
                self._slots.live.release()
            await self._confirm(plan)
            if (suspect := self._ledger.suspect(plan)) and self._baseline.excuses(suspect):
                await self._try(plan)  # it ended early, so its later steps are untested
                await self._confirm(plan)
            self._ledger.finish(plan)
        except FAILURES as error:
            self._ledger.finish(plan, str(error))
        confirmed = (group[0] for group in self._ledger.groups())
        self._titles = tuple(findings.title(each.plan, each.differences[0]) for each in confirmed)
        self._show()

    async def _try(self, plan: Plan) -> None:
        """Run a plan until its fault fires."""
        for _ in range(ATTEMPTS):
            self._ledger.record(tried := await self._attempt(plan))
            if tried.has_fired or tried.needs_operator:
                return
            self._baseline.learn_from_unfired(tried)
            self._ledger.judge_again()

    async def _confirm(self, plan: Plan) -> None:
        """Repeat a plan for as long as it is a suspect."""
        if (suspect := self._ledger.suspect(plan)) is None:
            return
        alike = (lock for other, lock in self._turns if findings.is_same_cause(other, suspect))
        self._turns.append((suspect, turn := next(alike, asyncio.Lock())))
        async with turn:
            for _ in range(ATTEMPTS):
                suspect = self._ledger.suspect(plan)
                if suspect is None or self._baseline.excuses(suspect):
                    return
                if (key := (suspect.step, suspect.waited_s > 0)) not in self._controls:
                    self._controls[key] = self._tasks.create_task(self._control(*key))
                repetition = await self._attempt(plan, is_patient=True)
                if error := await self._controls[key]:
                    raise error
                self._ledger.record_repetition(repetition)

    async def _control(self, step: int, is_patient: bool) -> Exception | None:
        """Learn what an undisturbed run does if it waits as long after a step as a repetition."""
        try:
            control = await self._attempt(Plan("control", step, step), is_patient=is_patient)
        except FAILURES as error:
            return error  # for the suspects; raising it would end all other plans
        self._baseline.learn_from_control(control)
        self._ledger.judge_again()
        return None

    async def _attempt(self, plan: Plan, *, is_patient: bool = False) -> Attempt:
        stage = Stage(is_undisturbed=plan.kind == "control")
        arguments = (self._setting, self._baseline, self._slots, plan, stage)
        return await persist(partial(attempt, *arguments, is_patient=is_patient), stage)

    def report(self, duration_s: float, random_namespace: str) -> Report:
        baseline = self._baseline
        setting = self._setting
        options = self._setting.options
        call = options.call(setting.command, baseline.pause_s(), random_namespace)
        start = Start(setting.scenario.code, call, options.namespace)
        self._ledger.judge_again()
        groups = sorted(self._ledger.groups(), key=lambda each: [*KINDS].index(each[0].plan.kind))
        found = (*baseline.own_findings(), *(findings.of_group(each, start) for each in groups))
        unused = sorted(setting.ignores.unused)
        notes = [*(f"The ignore pattern {e} matched nothing." for e in unused), *baseline.notes]
        remarks = [*setting.scenario.notes, *baseline.blocked.values()]
        remarks += deploy.notes if (deploy := setting.launch.deploy) else ()
        (notes if options.faults else remarks).extend(f"Not tried: {e}." for e in self._untried)
        if baseline.late:
            notes.append(findings.late_note([*map(str, baseline.late.values())]))
        return Report(found, self._ledger.results(), duration_s, tuple(notes), tuple(remarks))
