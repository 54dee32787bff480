"""Runs a scenario with one plan, and compares each step with the reference."""

import asyncio
import time
from contextlib import suppress

from ..core.faults import SetFault
from ..core.plans import Attempt, Plan
from ..core.reference import Difference
from ..core.states import State
from ..operator import first_of
from .references import Baseline
from .run import Run, Setting, Stuck, running
from .tasks import Slots

MATCH_QUIET_S = 0.15
"""The quiet time after a step that matches and has no fault."""
REPEATS = ("repeats",)
"""The path of the difference that the operator repeats a write without effect."""
OUTDATED_CHANGES_MAX = 20
"""A watch catches up at the latest when an object has changed this often."""
BLOCKED_S = 2.0
"""A step that goes on for this long after its last write is waiting for the operator."""


async def attempt(
    setting: Setting, baseline: Baseline, slots: Slots, plan: Plan, patience_s: float
) -> Attempt:
    """Run a plan until the first step that differs."""
    async with slots.working(token := object()), running(setting) as run:
        return await _Driver(setting, baseline, run, plan, patience_s, slots, token).drive()


class _Driver:
    def __init__(
        self,
        setting: Setting,
        baseline: Baseline,
        run: Run,
        plan: Plan,
        patience_s: float,
        slots: Slots,
        token: object,
    ) -> None:
        self._baseline, self._run, self._plan = baseline, run, plan
        self._quiet_s, self._patience_s = setting.options.quiet_s, patience_s
        self._slots, self._token = slots, token
        self._steps = len(baseline.activities[0])
        self._final = max(n * bool(each.changed) for n, each in enumerate(baseline.activities[0]))
        self._trace: list[State] = []
        self._step, self._previous = 0, -1
        """The current step, and the last one that was compared."""
        self._fault: SetFault | None = None
        self._is_down = self._has_fired = self._has_churned = False
        self._waited_s = self._blocked_s = 0.0
        run.on_settle = self._on_settle

    @property
    def _is_fired(self) -> bool:
        return self._has_fired or bool(self._fault and self._fault.hits)

    async def drive(self) -> Attempt:
        run, began = self._run, time.monotonic()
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
            if stuck.difference.type == "scenario" and self._is_holding:
                self._fault = None  # the plan does not apply
        return Attempt(
            self._plan,
            (*run.activities, run.activity())[: self._steps],
            tuple(self._trace),
            self._previous,
            tuple(differences),
            has_fired=self._is_fired,
            has_restarted=run.restarts > 0,
            has_churned=self._has_churned,
            waited_s=self._waited_s,
            blocked_s=self._blocked_s,
            duration_s=time.monotonic() - began,
        )

    async def _take_step(self) -> list[Difference]:
        run, plan, step = self._run, self._plan, self._step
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
        run, fault = self._run, self._plan.fault
        run.is_disturbed = True
        if fault is None:
            await run.kill()
            run.note("the operator is killed")
            self._is_down = True
        else:
            self._fault = run.operator.proxy.faults.add(fault, run.observer.revision)

    async def _perform(self) -> None:
        run, began, restarts = self._run, time.monotonic(), self._run.restarts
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
        observer, seen = self._run.observer, None
        while seen != observer.changes.total() or not (seen or self._step > self._plan.first):
            seen = observer.changes.total()
            await asyncio.sleep(BLOCKED_S)

    @property
    def _is_holding(self) -> bool:
        fault = self._fault
        return self._plan.kind == "late-watch" and fault is not None and not fault.is_removed

    async def _release(self) -> None:
        """End a downtime, or deliver the events of a late watch."""
        run = self._run
        if self._is_down:
            self._is_down, self._has_fired = False, self._step == self._plan.last
            run.note("the operator starts again")
            await run.start()
        elif self._fault is not None and self._is_holding:
            await self._catch_up(self._fault)

    async def _catch_up(self, fault: SetFault) -> None:
        """Let the operator act on its outdated cache, and then deliver the watch events.

        It may rightly never rest: the garbage collector removes what it makes for a deleted owner.
        """
        run, changes = self._run, self._run.observer.changes

        async def churns() -> None:
            changes.clear()
            while max(changes.values(), default=0) < OUTDATED_CHANGES_MAX:  # noqa: ASYNC110
                await asyncio.sleep(MATCH_QUIET_S)

        has_rested = False
        with suppress(Stuck):  # what is still wrong afterwards is found then
            await first_of(churns(), run.rest(self._quiet_s))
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
        run, plan = self._run, self._plan
        if plan.kind == "control":
            return await self._outwait()
        if self._is_down:
            await run.rest(MATCH_QUIET_S)  # the garbage collector, too, acts during a downtime
        await self._release()
        differences = await self._compare(self._quiet_s)
        if plan.kind == "stale-view" and self._fault and not differences:
            await run.kill()
            run.note(f"the operator restarts, and lists {self._fault.fault.resource} as they were")
            await run.start()
            await self._catch_up(self._fault)
            differences = await self._compare(self._quiet_s)
        return differences

    async def _outwait(self) -> list[Difference]:
        """Record an undisturbed step after waiting as long as a run that differs."""
        await self._baseline.rest(self._run)
        self._has_fired = not self._differences()  # whatever differs afterwards is late
        async with self._slots.lent(self._token):
            await asyncio.sleep(self._patience_s)
        self._baseline.repeats_writes |= await self._baseline.rest(self._run)
        self._trace.append(self._run.observer.state())
        return self._run.violations()

    def _differences(self) -> list[Difference]:
        state = self._run.observer.state()
        return self._baseline.reference.differences(state, self._step, self._previous)

    async def _compare(self, quiet_s: float) -> list[Difference]:
        differences = await self._converge(quiet_s)
        self._trace.append(self._run.observer.state())
        if not differences:
            self._run.observer.end_step()
            self._previous = self._step
        return differences

    async def _converge(self, quiet_s: float) -> list[Difference]:
        """Return the differences that remain after the operator has had the time to retry.

        That time begins again with each sign of progress, and only once the operator is idle.
        """
        run, baseline = self._run, self._baseline
        seen: set[object] = set()
        deadline = time.monotonic()
        while True:
            is_last = bool(seen) and time.monotonic() >= deadline
            repeated = await run.rest(self._quiet_s if is_last else quiet_s)
            found = self._differences()
            found += run.violations([*baseline.violations])
            if repeated and not found and not baseline.repeats_writes:
                found = [Difference("busy", path=REPEATS, message=f"writes never stop: {repeated}")]
            now = time.monotonic()
            if not found or any(each.type == "recreated" for each in found):
                return found
            progress = (frozenset(each.symptom for each in found), run.restarts, self._is_fired)
            if progress not in seen:
                seen.add(progress)
                deadline = now + self._patience_s
            elif is_last:
                self._waited_s = self._patience_s
                return found
            async with self._slots.lent(self._token):
                await run.wait_for_change(max(0, deadline - now))
