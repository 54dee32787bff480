"""Runs a scenario with one plan, and compares each step with the reference."""

import asyncio
import time
from contextlib import nullcontext, suppress

from ..core.faults import Fault, SetFault
from ..core.plans import Attempt, Plan
from ..core.reference import Difference
from ..core.states import State
from ..operator import first_of
from .failures import Stage
from .references import Baseline
from .run import MATCH_QUIET_S, REPEATS, Run, Setting, Stuck, running
from .scenario import WEBHOOK_IS_DOWN
from .tasks import Slots, in_background, slowdown

OUTDATED_CHANGES_MAX = 20
"""A watch catches up at the latest when an object has changed this often."""
BLOCKED_S = 2.0
"""A step that goes on for this long after its last write is waiting for the operator."""


async def attempt(
    setting: Setting,
    baseline: Baseline,
    slots: Slots,
    plan: Plan,
    stage: Stage,
    *,
    is_patient: bool,
) -> Attempt:
    """Run a plan until the first step that differs. Raises ClusterError if that is in doubt."""
    async with slots.working(), running(setting, stage) as run:
        driver = _Driver(setting, baseline, run, plan, is_patient, slots)
        async with in_background(driver.cause_conflict()):
            result = await driver.drive()
        if result.differences or plan.kind == "control":
            run.observer.check_not_stalled()
        return result


class _Driver:
    def __init__(
        self,
        setting: Setting,
        baseline: Baseline,
        run: Run,
        plan: Plan,
        is_patient: bool,
        slots: Slots,
    ) -> None:
        self._baseline = baseline
        self._run = run
        self._plan = plan
        self._quiet_s = setting.options.quiet_s
        self._is_patient = is_patient
        self._slots = slots
        self._steps = len(baseline.activities[0])
        changed = (n for n, each in enumerate(baseline.activities[0]) if each.changed)
        self._final = max(changed, default=0)
        self._trace: list[State] = []
        self._step, self._previous = 0, -1
        """The current step, and the last one that was compared."""
        self._fault: SetFault | None = None
        self._deafness: SetFault | None = None
        """Holds back all watch events, in place of the kill that begins a downtime."""
        self._revision = 0
        """That of a stale view."""
        self._is_down = self._has_fired = self._has_churned = False
        self._waited_s = self._blocked_s = 0.0
        run.on_settle = self._on_settle

    @property
    def _is_fired(self) -> bool:
        return self._has_fired or bool(self._fault and self._fault.hits)

    @property
    def _patience_s(self) -> float:
        """A difference before the fault is reported as a race, without a repetition."""
        is_final = self._is_patient or not self._is_fired
        return self._baseline.confirmation_s if is_final else self._baseline.patience_s

    async def cause_conflict(self) -> None:
        """Change the object of an injected 409: an operator may rely on that watch event."""
        if self._plan.kind != "conflict":
            return
        proxy = self._run.operator.proxy
        has_fired = asyncio.Event()
        proxy.faults.listeners.append(lambda: has_fired.set() if self._is_fired else None)
        await has_fired.wait()
        self._run.note("another client has written that object")
        await self._run.observer.touch(next(each for each in proxy.requests if each.fault))

    async def drive(self) -> Attempt:
        run = self._run
        began = time.monotonic()
        differences: list[Difference] = []
        try:
            while not differences and self._step < self._steps:
                differences = await self._take_step()
                is_over = self._plan.kind == "control" or not self._is_fired
                if differences or (is_over and self._step == self._plan.last):
                    break
                run.end_step()
                self._step += 1
        except Stuck as stuck:
            differences = [stuck.difference]
            was_down = run.restarts or not run.operator.is_running
            needs_operator = self._is_holding or (was_down and WEBHOOK_IS_DOWN.search(str(stuck)))
            if stuck.difference.type == "scenario" and needs_operator:
                self._fault = None  # the plan does not apply
        return Attempt(
            self._plan,
            (*run.activities, run.activity())[: self._steps],
            tuple(self._trace),
            self._previous,
            tuple(differences),
            has_fired=self._is_fired,
            has_restarted=run.restarts > 0,
            has_webhooks=run.operator.webhooks is not None,
            has_churned=self._has_churned,
            waited_s=self._waited_s,
            blocked_s=self._blocked_s,
            duration_s=time.monotonic() - began,
        )

    async def _take_step(self) -> list[Difference]:
        run = self._run
        plan = self._plan
        step = self._step
        if step == plan.first and plan.kind != "control":
            await self._disturb()
        await (self._perform() if step else run.start())
        if self._is_down and step < plan.last:
            await run.rest(MATCH_QUIET_S)
            return []
        if step == plan.last:
            return await self._end_plan()
        return await self._compare(self._quiet_s if step == self._final else MATCH_QUIET_S)

    async def _disturb(self) -> None:
        run = self._run
        fault = self._plan.fault
        run.is_disturbed = True
        if fault is None and run.operator.webhooks:  # which another replica would serve
            self._deafness = run.operator.proxy.faults.add(Fault("delay_watch"))
            run.note("the operator gets no more watch events, but serves its webhooks")
            self._is_down = True
        elif fault is None:
            await run.kill()
            run.note("the operator is killed")
            self._is_down = True
        elif self._plan.kind == "stale-view":  # an informer that starts earlier must not get it
            self._revision = run.observer.revision
        else:
            self._fault = run.operator.proxy.faults.add(fault)

    async def _perform(self) -> None:
        run = self._run
        began = time.monotonic()
        restarts = self._run.restarts
        run.step = self._baseline.activities[0][self._step].step
        was_held = self._is_down or self._is_holding
        performing = asyncio.ensure_future(run.next_step())
        try:
            if was_held:
                await first_of(asyncio.wait((performing,)), self._until_blocked())
                if not performing.done():
                    await self._release()
            has_step = await performing
        finally:
            if performing.cancel():
                await asyncio.wait((performing,))
        if not has_step:
            message = "the scenario ended earlier than in undisturbed runs"
            raise Stuck(Difference("scenario", message=message))
        if run.restarts > restarts or was_held != (self._is_down or self._is_holding):
            self._blocked_s = time.monotonic() - began

    async def _until_blocked(self) -> None:
        """Return when the current step has evidently come to wait for the operator."""
        observer = self._run.observer
        seen = None
        while seen != observer.changes.total() or not (seen or self._step > self._plan.first):
            seen = observer.changes.total()
            await asyncio.sleep(BLOCKED_S * slowdown())

    @property
    def _is_holding(self) -> bool:
        fault = self._fault
        return self._plan.kind == "late-watch" and fault is not None and not fault.is_removed

    async def _release(self) -> None:
        """End a downtime, or deliver the events of a late watch."""
        run = self._run
        if self._is_down:
            self._is_down, self._has_fired = False, self._step == self._plan.last
            if self._deafness:
                await run.kill()
                run.operator.proxy.faults.remove(self._deafness)
            run.note("the operator starts again")
            await run.start()
        elif self._fault is not None and self._is_holding:
            await self._catch_up(self._fault)

    async def _catch_up(self, fault: SetFault) -> None:
        """Let the operator act on its outdated cache, and then deliver the watch events.

        It may rightly never rest: the garbage collector removes what it makes for a deleted owner.
        """
        run = self._run
        changes = self._run.observer.changes

        async def churns() -> None:
            changes.clear()
            while max(changes.values(), default=0) < OUTDATED_CHANGES_MAX:  # noqa: ASYNC110
                await asyncio.sleep(MATCH_QUIET_S)

        async def rests() -> None:
            await run.rest(self._quiet_s)
            await self._outlast(self._baseline.pause_s())

        has_rested = False
        with suppress(Stuck):  # what is still wrong afterwards is found then
            await first_of(churns(), rests())
            has_rested = max(changes.values(), default=0) < OUTDATED_CHANGES_MAX
        self._has_churned = not has_rested
        changes.clear()
        run.note(f"its watch of {fault.fault.resource} catches up")
        run.operator.proxy.faults.remove(fault)

    async def _on_settle(self) -> None:
        """A scenario that settles within a step may go on to check the operator's work."""
        await self._release()
        await self._run.rest(self._quiet_s)
        if self._is_fired:
            await self._converge(MATCH_QUIET_S)

    async def _end_plan(self) -> list[Difference]:
        run = self._run
        plan = self._plan
        if plan.kind == "control":
            return await self._outwait()
        if self._is_down:
            await run.rest(MATCH_QUIET_S)  # the garbage collector, too, acts during a downtime
        await self._release()
        if plan.kind == "stale-view" and plan.fault:
            if differences := await self._compare(MATCH_QUIET_S):
                return differences
            await self._restart_on_stale_view(plan.fault)
        return await self._compare(self._quiet_s, self._baseline.pause_s())

    async def _restart_on_stale_view(self, fault: Fault) -> None:
        run = self._run
        plan = self._plan
        revision = self._revision
        if plan.is_terminating:
            revision = run.activities[plan.first].terminating.get(fault.resource, 0)
        if revision:
            await run.kill()
            self._fault = run.operator.proxy.faults.add(fault, revision)
            run.note(f"the operator restarts, and lists {fault.resource} as they were")
            await run.start()
            await self._catch_up(self._fault)

    async def _outwait(self) -> list[Difference]:
        """Record an undisturbed step after waiting as long as a run that differs."""
        self._has_fired = not await self._converge(self._quiet_s)
        if self._has_fired and self._is_patient:  # whatever differs afterwards is late
            with self._slots.lent():
                await asyncio.sleep(self._patience_s)
        self._baseline.repeats_writes |= await self._run.rest(self._quiet_s) is not None
        self._trace.append(self._run.observer.state())
        return self._run.violations()

    async def _outlast(self, pause_s: float) -> None:
        if pause_s:  # on a busy machine, more runs would only delay those that have begun
            with self._slots.lent() if pause_s > slowdown() else nullcontext():
                await self._run.outlast(pause_s)

    def _differences(self) -> list[Difference]:
        state = self._run.observer.state()
        is_hidden = self._plan.has_hidden_steps(self._step)
        return self._baseline.reference.differences(state, self._step, self._previous, is_hidden)

    async def _compare(self, quiet_s: float, pause_s: float = 0) -> list[Difference]:
        """End a step. Objects can also match during a pause in the middle of it."""
        pause_s = pause_s or self._baseline.pause_s(self._step)
        differences = await self._converge(MATCH_QUIET_S if pause_s else quiet_s)
        if pause_s and not differences:
            await self._outlast(pause_s)
            differences = await self._converge(quiet_s)
        if not differences and self._step not in self._baseline.transient:
            differences = await self._run.until_asserted()
        self._trace.append(self._run.observer.state())
        if not differences:
            self._run.observer.end_step()
            self._previous = self._step
        return differences

    async def _converge(self, quiet_s: float) -> list[Difference]:
        """Return the differences that remain after the operator has had the time to retry.

        That time begins again with each sign of progress, and only once the operator is idle.
        """
        run = self._run
        baseline = self._baseline
        seen: set[object] = set()
        began = woke = deadline = time.monotonic()
        while True:
            is_last = bool(seen) and time.monotonic() >= deadline
            repeated = await run.rest(self._quiet_s if is_last else quiet_s)
            found = self._differences()
            found += run.violations([*baseline.violations])
            if repeated and not found and not baseline.repeats_writes:
                found = [Difference("busy", path=REPEATS, message=f"writes never stop: {repeated}")]
            now = time.monotonic()
            if not found:
                baseline.saw_retry(woke - began)
            if not found or any(each.type == "recreated" for each in found):
                return found
            progress = (frozenset(each.symptom for each in found), run.restarts, self._is_fired)
            if progress not in seen:
                seen.add(progress)
                began = now
                deadline = now + self._patience_s
            elif is_last:
                self._waited_s = deadline - began
                return found
            with self._slots.lent():
                await run.wait_for_change(max(0, deadline - now))
                woke = time.monotonic()
