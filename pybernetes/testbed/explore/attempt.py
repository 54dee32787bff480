"""Runs a scenario with one plan, and compares each step with the undisturbed runs.

The fault proxy cannot cause every kind of plan by itself. The driver here helps with a downtime, a
late watch, a stale view, and a conflict, for which the object must really change.

For each step, the driver:
1. begins the fault, if this is the plan's first step;
2. performs the step;
3. ends the fault, if this is the plan's last step: it restarts an operator that was down, delivers
   watch events that were held back, or restarts the operator on a stale list;
4. waits for the objects to match the baseline, giving the operator the time to retry.

The attempt ends at the first step that still differs.

For example, with a downtime from step 1 (create) to step 2 (delete), the operator is killed before
step 1, whose result is not compared. It restarts after step 2, and must then reach the same objects
as if it had never been down.

`references` explains the times for which the driver waits: quiet, pause and patience.
"""

import asyncio
import time
from contextlib import nullcontext

from ..core.faults import Fault, Injection
from ..core.plans import Attempt, Plan
from ..core.reference import Difference
from ..core.states import State
from ..operator import first_of
from .failures import Stage
from .references import Baseline
from .run import MATCH_QUIET_S, REPEATED_WRITE_PATH, Run, SharedSetup, Stuck, open_run
from .scenario import WEBHOOK_IS_DOWN
from .tasks import Slots, in_background, slowdown

OUTDATED_CHANGES_MAX = 20
"""Held-back watch events are delivered at the latest when an object has changed this often."""
BLOCKED_S = 2.0
"""A step that goes on for this long after its last write is waiting for the operator."""


async def run_attempt(
    shared: SharedSetup,
    baseline: Baseline,
    slots: Slots,
    plan: Plan,
    stage: Stage,
    *,
    is_patient: bool,
) -> Attempt:
    """Run a plan until the first step that differs.

    `is_patient` gives the operator the longer time that confirms a finding. Raises ClusterError if
    the cluster has stalled, which puts the result in doubt.
    """
    async with slots.hold(), open_run(shared, stage) as run:
        driver = _Driver(shared, baseline, run, plan, is_patient=is_patient, slots=slots)
        async with in_background(driver.cause_conflict()):
            result = await driver.drive()
        if result.differences or plan.kind == "control":
            run.observer.check_not_stalled()
        return result


class _Driver:
    """Takes one run through the steps of its scenario, and applies one plan to it."""

    def __init__(
        self,
        shared: SharedSetup,
        baseline: Baseline,
        run: Run,
        plan: Plan,
        is_patient: bool,
        slots: Slots,
    ) -> None:
        self._baseline = baseline
        self._run = run
        self._plan = plan
        self._quiet_s = shared.options.quiet_s
        self._is_patient = is_patient
        self._slots = slots
        activities = baseline.activities[0]  # what each step did in the first run without faults
        self._step_count = len(activities)
        changing_steps = (
            number for number, activity in enumerate(activities) if activity.changed_resources
        )
        self._last_changing_step = max(changing_steps, default=0)
        self._trace: list[State] = []
        """The state of the objects at each comparison."""
        self._step_number = 0
        self._last_matched_step = -1
        self._injection: Injection | None = None
        self._all_watches_delay: Injection | None = None
        """For an operator with webhooks, this fault replaces the kill that begins a downtime."""
        self._stale_revision = 0
        """The revision at which the operator will see the objects in a stale view."""
        self._is_down = False
        self._has_fired_without_proxy = False
        """Whether a downtime or a control, which no proxy fault tracks, went as planned."""
        self._has_churned = False
        """Whether the objects never came to rest while watch events were held back."""
        self._waited_s = 0.0
        """How long the operator was given in vain to repair a difference."""
        self._blocked_s = 0.0
        """The duration of the last step that had to wait for the operator to come back."""
        run.on_settle = self._on_settle

    @property
    def _has_fired(self) -> bool:
        """Whether the plan has taken effect."""
        return self._has_fired_without_proxy or bool(self._injection and self._injection.hits)

    @property
    def _patience_s(self) -> float:
        """How long the operator gets to repair a difference.

        A difference that appears before the fault has fired is reported as a race, and that run is
        not repeated. So it gets the longer confirmation time right away.
        """
        if self._is_patient or not self._has_fired:
            return self._baseline.confirmation_s
        return self._baseline.patience_s

    async def cause_conflict(self) -> None:
        """Change the object of an injected 409: an operator may rely on that watch event."""
        if self._plan.kind != "conflict":
            return
        proxy = self._run.operator.proxy
        has_fired = asyncio.Event()

        def on_faults_changed() -> None:
            if self._has_fired:
                has_fired.set()

        proxy.faults.listeners.append(on_faults_changed)
        await has_fired.wait()
        self._run.note("another client has written that object")
        await self._run.observer.touch(next(request for request in proxy.requests if request.fault))

    async def drive(self) -> Attempt:
        """Take steps until one differs, the scenario ends, or the fault can no longer fire."""
        run = self._run
        began = time.monotonic()
        differences: list[Difference] = []
        try:
            while not differences and self._step_number < self._step_count:
                differences = await self._take_step()
                # A control, or a plan whose fault never fired, has nothing to show after its last
                # step.
                ends_with_plan = self._plan.kind == "control" or not self._has_fired
                if differences or (ends_with_plan and self._step_number == self._plan.last):
                    break
                run.end_step()
                self._step_number += 1
        except Stuck as stuck:
            differences = [stuck.difference]
            if self._is_caused_by_absent_operator(stuck):
                self._injection = None  # the plan does not apply
        return Attempt(
            plan=self._plan,
            activities=(*run.activities, run.activity())[: self._step_count],
            trace=tuple(self._trace),
            previous=self._last_matched_step,
            differences=tuple(differences),
            has_fired=self._has_fired,
            has_restarted=run.restarts > 0,
            has_webhooks=run.operator.webhooks is not None,
            has_churned=self._has_churned,
            waited_s=self._waited_s,
            blocked_s=self._blocked_s,
            duration_s=time.monotonic() - began,
        )

    def _is_caused_by_absent_operator(self, stuck: Stuck) -> bool:
        """Whether a step failed because it needs the operator, which is not the operator's bug."""
        was_down = self._run.restarts > 0 or not self._run.operator.is_running
        missed_webhook = was_down and WEBHOOK_IS_DOWN.search(str(stuck)) is not None
        return stuck.difference.type == "scenario" and (self._is_holding_watch or missed_webhook)

    async def _take_step(self) -> list[Difference]:
        """Perform the current step, and return how its result differs."""
        run = self._run
        plan = self._plan
        step = self._step_number
        if step == plan.first and plan.kind != "control":
            await self._begin_fault()
        if step == 0:
            await run.start()
        else:
            await self._perform_step()
        if self._is_down and step < plan.last:
            await run.wait_until_idle(MATCH_QUIET_S)
            return []
        if step == plan.last:
            return await self._end_fault_and_compare()
        quiet_s = self._quiet_s if step == self._last_changing_step else MATCH_QUIET_S
        return await self._compare_step(quiet_s)

    async def _begin_fault(self) -> None:
        """Begin the plan's fault. A plan without a `fault` is a downtime."""
        run = self._run
        fault = self._plan.fault
        run.is_disturbed = True
        if fault is None and run.operator.webhooks:
            # In a real cluster, another replica would keep serving the webhooks.
            self._all_watches_delay = run.operator.proxy.faults.add(Fault("delay_watch"))
            run.note("the operator gets no more watch events, but serves its webhooks")
            self._is_down = True
        elif fault is None:
            await run.kill()
            run.note("the operator is killed")
            self._is_down = True
        elif self._plan.kind == "stale-view":
            # The fault is set only at the restart: an informer that starts earlier must not get it.
            self._stale_revision = run.observer.revision
        else:
            self._injection = run.operator.proxy.faults.add(fault)

    async def _perform_step(self) -> None:
        """Perform the scenario's next step. If it waits for the operator, end the fault early."""
        run = self._run
        began = time.monotonic()
        restarts_before = run.restarts
        run.step = self._baseline.activities[0][self._step_number].step
        was_held = self._is_operator_held
        performing = asyncio.ensure_future(run.next_step())
        try:
            if was_held:
                await first_of(asyncio.wait((performing,)), self._wait_until_blocked())
                if not performing.done():
                    await self._release_operator()
            has_step = await performing
        finally:
            if performing.cancel():
                await asyncio.wait((performing,))
        if not has_step:
            message = "the scenario ended earlier than in undisturbed runs"
            raise Stuck(Difference("scenario", message=message))
        if run.restarts > restarts_before or was_held != self._is_operator_held:
            self._blocked_s = time.monotonic() - began

    async def _wait_until_blocked(self) -> None:
        """Return when the current step has evidently come to wait for the operator."""
        observer = self._run.observer
        is_first_step_of_fault = self._step_number <= self._plan.first
        while True:
            change_count = observer.change_counts.total()
            await asyncio.sleep(BLOCKED_S * slowdown())
            # In the fault's first step, there is nothing to wait for before the first change.
            may_be_waiting = change_count > 0 or not is_first_step_of_fault
            if may_be_waiting and observer.change_counts.total() == change_count:
                return

    @property
    def _is_holding_watch(self) -> bool:
        is_fault_active = self._injection is not None and not self._injection.is_removed
        return self._plan.kind == "late-watch" and is_fault_active

    @property
    def _is_operator_held(self) -> bool:
        return self._is_down or self._is_holding_watch

    async def _release_operator(self) -> None:
        """End a downtime, or deliver the events of a late watch."""
        run = self._run
        if self._is_down:
            self._is_down = False
            self._has_fired_without_proxy = self._step_number == self._plan.last
            if self._all_watches_delay:
                await run.kill()
                run.operator.proxy.faults.remove(self._all_watches_delay)
            run.note("the operator starts again")
            await run.start()
        elif self._injection is not None and self._is_holding_watch:
            await self._deliver_late_events(self._injection)

    async def _deliver_late_events(self, injection: Injection) -> None:
        """Let the operator act on its outdated cache, and then deliver the watch events.

        A correct operator may never become idle meanwhile: the garbage collector keeps removing
        what it creates for a deleted owner.
        """
        run = self._run
        change_counts = run.observer.change_counts

        def is_churning() -> bool:
            return max(change_counts.values(), default=0) >= OUTDATED_CHANGES_MAX

        async def wait_for_churn() -> None:
            change_counts.clear()
            while not is_churning():  # noqa: ASYNC110
                await asyncio.sleep(MATCH_QUIET_S)

        async def wait_for_quiet() -> None:
            await run.wait_until_idle(self._quiet_s)
            await self._outlast_pause(self._baseline.pause_s())

        try:
            await first_of(wait_for_churn(), wait_for_quiet())
            self._has_churned = is_churning()
        except Stuck:  # if anything is still wrong after the events, the comparison finds it
            self._has_churned = True
        change_counts.clear()
        run.note(f"its watch of {injection.fault.resource} catches up")
        run.operator.proxy.faults.remove(injection)

    async def _on_settle(self) -> None:
        """End the fault when a scenario settles within a step: it may check the result next."""
        await self._release_operator()
        await self._run.wait_until_idle(self._quiet_s)
        if self._has_fired:
            await self._wait_for_match(MATCH_QUIET_S)

    async def _end_fault_and_compare(self) -> list[Difference]:
        """End the fault after its last step, and return how the result differs."""
        run = self._run
        plan = self._plan
        if plan.kind == "control":
            return await self._record_control()
        if self._is_down:
            # The garbage collector acts during a downtime too.
            await run.wait_until_idle(MATCH_QUIET_S)
        await self._release_operator()
        if plan.kind == "stale-view" and plan.fault:
            if differences := await self._compare_step(MATCH_QUIET_S):
                return differences
            await self._restart_on_stale_view(plan.fault)
        return await self._compare_step(self._quiet_s, self._baseline.pause_s())

    async def _restart_on_stale_view(self, fault: Fault) -> None:
        """Restart the operator, and answer its first list with objects as they once were."""
        run = self._run
        plan = self._plan
        revision = self._stale_revision
        if plan.is_terminating:  # show the moment when an object waited for its finalizers
            revision = run.activities[plan.first].terminating_revisions.get(fault.resource, 0)
        if revision:
            await run.kill()
            self._injection = run.operator.proxy.faults.add(fault, revision)
            run.note(f"the operator restarts, and lists {fault.resource} as they were")
            await run.start()
            await self._deliver_late_events(self._injection)

    async def _record_control(self) -> list[Difference]:
        """Record a control's state after waiting as long as a run that differs would."""
        differences = await self._wait_for_match(self._quiet_s)
        self._has_fired_without_proxy = not differences
        if not differences and self._is_patient:  # whatever differs after this is a late change
            with self._slots.lend():
                await asyncio.sleep(self._patience_s)
        futile_write = await self._run.wait_until_idle(self._quiet_s)
        self._baseline.repeats_writes |= futile_write is not None
        self._trace.append(self._run.observer.state())
        return self._run.violations()

    async def _outlast_pause(self, pause_s: float) -> None:
        """Wait until nothing has changed for `pause_s`, letting another run work meanwhile."""
        if not pause_s:
            return
        # On a busy machine, more runs would only delay those that have begun.
        is_worth_lending = pause_s > slowdown()
        with self._slots.lend() if is_worth_lending else nullcontext():
            await self._run.outlast_pause(pause_s)

    def _object_differences(self) -> list[Difference]:
        state = self._run.observer.state()
        # A step is hidden if the operator was down and never saw its result.
        has_hidden_steps = self._plan.has_hidden_steps(self._step_number)
        return self._baseline.reference.differences(
            state, self._step_number, self._last_matched_step, has_hidden_steps
        )

    async def _compare_step(self, quiet_s: float, pause_s: float = 0) -> list[Difference]:
        """Wait for the current step to end, record its state, and return its differences.

        The objects can also match while the operator merely pauses. So if it is known to pause,
        they are compared again after that time.
        """
        pause_s = pause_s or self._baseline.pause_s(self._step_number)
        differences = await self._wait_for_match(MATCH_QUIET_S if pause_s else quiet_s)
        if pause_s and not differences:
            await self._outlast_pause(pause_s)
            differences = await self._wait_for_match(quiet_s)
        if not differences and self._step_number not in self._baseline.transient_steps:
            differences = await self._run.wait_for_assertions()
        self._trace.append(self._run.observer.state())
        if not differences:
            self._run.observer.end_step()
            self._last_matched_step = self._step_number
        return differences

    async def _differences_once_idle(self, quiet_s: float) -> list[Difference]:
        """Wait until the run is idle; return wrong objects, broken invariants or endless writes."""
        futile_write = await self._run.wait_until_idle(quiet_s)
        differences = self._object_differences()
        differences += self._run.violations(skipped=[*self._baseline.violations])
        if futile_write and not differences and not self._baseline.repeats_writes:
            message = f"writes never stop: {futile_write}"
            return [Difference("busy", path=REPEATED_WRITE_PATH, message=message)]
        return differences

    async def _wait_for_match(self, quiet_s: float) -> list[Difference]:
        """Return the differences that remain after the operator has had the time to retry.

        That time begins again with each sign of progress, and only once the operator is idle.
        """
        run = self._run
        baseline = self._baseline
        situations_seen: set[object] = set()
        began_at = woke_at = deadline = time.monotonic()
        while True:
            is_last_look = bool(situations_seen) and time.monotonic() >= deadline
            differences = await self._differences_once_idle(
                self._quiet_s if is_last_look else quiet_s
            )
            now = time.monotonic()
            if not differences:
                baseline.note_retry(woke_at - began_at)  # a late match gives all runs more time
                return []
            if any(difference.type == "recreated" for difference in differences):
                return differences  # no retry can undo that
            # A situation that has not occurred before counts as progress.
            situation = (
                frozenset(difference.symptom for difference in differences),
                run.restarts,
                self._has_fired,
            )
            if situation not in situations_seen:
                situations_seen.add(situation)
                began_at = now
                deadline = now + self._patience_s
            elif is_last_look:
                self._waited_s = deadline - began_at
                return differences
            with self._slots.lend():
                await run.wait_for_change(max(0, deadline - now))
                woke_at = time.monotonic()
