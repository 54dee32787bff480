"""Makes the undisturbed runs of `pybernetes explore`, and keeps what is learned from them.

The `Baseline` knows the expected objects after each step, the operator's requests (from which the
plans are derived), and its timing. It learns from three kinds of undisturbed runs:

- a few *reference runs* at the start (`record`);
- attempts whose fault never fired;
- controls.

Nothing tells when an operator has finished a step, so that is decided by these times:

    quiet_s          an option: after this long without activity, a run is idle
    pause_s          learned: the first runs wait much longer, and note the pauses after which the
                     operator still made progress, such as sleeps and requeues
    patience_s       how long a run that differs may take to catch up: about one retry
    confirmation_s   how long a difference must last to be reported

For example, with a `quiet_s` of 1 s, a stated retry delay of 10 s and no pauses, `patience_s` is
10 * RETRY_MARGIN + 1 = 12 s, and `confirmation_s` is 12 + CONFIRMATION_S = 22 s.
"""

import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import replace

from ..core import findings, history
from ..core.client_configs import CRD
from ..core.plans import (
    KINDS,
    Activity,
    Attempt,
    Plan,
    is_compared_write,
    plans_of,
    select_by_name,
    shard_of,
)
from ..core.reference import Difference, Race, Reference
from ..core.report import Finding
from ..core.requests import RANDOM_SUFFIX
from ..core.states import State
from ..operator import first_of
from .failures import Stage
from .run import REPEATED_WRITE_PATH, Run, SharedSetup, Stuck, open_run
from .scenario import KOPF_RETRY_S, RETRY_S, ExploreError
from .tasks import task_group

RETRY_MARGIN = 1.1
"""The factor by which delays are lengthened, because retries have jitter."""
LINGER_FACTOR = 1.5
"""After each step, every reference run waits this multiple of `quiet_s` more for a timer."""
FIRST_RUNS_LINGER_S = 10.0
"""How long the first runs wait for a timer; proportionally less if `quiet_s` is below 1 s."""
CONFIRMATION_S = 10.0
"""A difference must outlast the retry delay by this much, or by that delay if it is less."""
REQUEUE_S = 30.0
"""A common requeue delay, which a difference must outlast unless the user states another."""
PORT_ADVICE = (
    "Several copies of the operator run at once. Turn off the ports that it listens on, or run one"
    " job at a time."
)


class Baseline:
    """What the operator does without faults. It grows with every undisturbed run."""

    reference: Reference
    """The expected state after each step, and the races. It is computed from `_traces`."""
    _operator_report: str
    """The refused requests and the output of a reference run."""

    def __init__(self, shared: SharedSetup) -> None:
        self._shared = shared
        self._traces: list[list[State]] = []
        """For each undisturbed run, its state after each step."""
        self.activities: list[list[Activity]] = []
        """For each reference run, what happened in each step."""
        self.violations: dict[object, tuple[int, Difference]] = {}
        """The step at which an invariant was first violated, by symptom."""
        self.repeats_writes = False
        """Whether the operator keeps making writes that have no effect."""
        self.transient_steps: set[int] = set()
        """The steps whose assertions hold only for a while."""
        self.late_races: dict[object, Race] = {}
        """The races that appeared only while a control waited.

        They are not reported as findings.
        """
        self.notes: dict[str, None] = {}
        """Notes for the report, as an ordered set."""
        self.blocked_pods: dict[str, str] = {}
        """Remarks about pods that cannot start, by reason.

        Whatever the operator would do once they run is not tested.
        """
        self._pauses: defaultdict[int, list[list[float]]] = defaultdict(list)
        """The operator's pauses in seconds, for each step and each run."""
        self._idle_at: dict[Run, float] = {}
        """When each run first became idle in its current step."""
        self._learned_retry_s = 0.0
        self._is_kopf = False
        self._simultaneous_runs = 1
        """How many of the first runs were simultaneous."""

    # How long to wait.

    def pause_s(self, step: int | None = None) -> float:
        """Return a time that outlasts every pause of a step, or of all steps; 0 without any."""
        steps = [*self._pauses] if step is None else [step]
        runs = [run for number in steps for run in self._pauses[number]]
        pauses_s = [pause_s for run in runs for pause_s in run]
        return max(pauses_s, default=0) * RETRY_MARGIN

    @property
    def patience_s(self) -> float:
        """How long a run that differs is given to catch up."""
        return max(self._expected_retry_s, self._learned_retry_s)

    @property
    def confirmation_s(self) -> float:
        """How long a difference must last to be reported."""
        options = self._shared.options
        retry_s = self._expected_retry_s
        least_s = REQUEUE_S * RETRY_MARGIN if options.retry_delay_s is None else 0
        return max(retry_s + min(CONFIRMATION_S, retry_s), least_s)

    @property
    def _expected_retry_s(self) -> float:
        """The time for one retry: the stated or default delay, plus the pauses within a step."""
        options = self._shared.options
        default_s = KOPF_RETRY_S if self._is_kopf else RETRY_S
        retry_s = default_s if options.retry_delay_s is None else options.retry_delay_s
        pauses_s = max((sum(run) for runs in self._pauses.values() for run in runs), default=0)
        return (retry_s + pauses_s) * RETRY_MARGIN + options.quiet_s

    def note_retry(self, after_s: float) -> None:
        """Note that a run matched only after `after_s`. If that is late, give all runs longer."""
        if after_s > self.patience_s:
            self._learned_retry_s = self.confirmation_s

    # Which faults to try.

    def plans(self) -> tuple[list[Plan], list[str]]:
        """Return the plans that the options select, and why some kinds of fault have none.

        Raises ExploreError and ValueError.
        """
        options = self._shared.options
        kinds = options.faults or KINDS
        plans = [plan for plan in self._all_plans() if plan.kind in kinds]
        planned = {plan.kind for plan in plans}
        untried = [f"{kind} needs {KINDS[kind]}" for kind in kinds if kind not in planned]
        if not plans:
            raise ExploreError(f"there is no fault to try: {'; '.join(untried)}")
        if options.plans:
            plans = select_by_name(plans, options.plans)
        shard, shards = map(int, options.shard.split("/"))
        selected = [plan for plan in plans if shard_of(plan, shards, options.namespace) == shard]
        return selected, untried

    def _all_plans(self) -> list[Plan]:
        """Derive plans of every kind from the requests of the reference runs."""
        runs = self.activities
        initial_objects = self._shared.initial_objects
        options = self._shared.options
        requests = (request for activity in runs[0] for request in activity.requests)
        if not any(request.changed and is_compared_write(request) for request in requests):
            message = "the operator changed no object in the undisturbed runs"
            raise ExploreError(f"{message}\n{self._operator_report}")
        # A plan identifies a request by the stable words in its object's name: those that recur
        # across runs. The generateName suffixes of the initial objects recur too, but differ in the
        # next exploration, so they are left out.
        random_suffixes = {
            key.name[-len(RANDOM_SUFFIX) :]
            for key, obj in initial_objects.items()
            if "generateName" in obj["metadata"] and key.namespace
        }
        stable_words = self.reference.stable_words - random_suffixes
        changed_keys = (change.key for activity in runs[0] for change in activity.changes)
        custom_resources = {
            key.name for key in (*initial_objects, *changed_keys) if key.kind == CRD
        }
        plans = plans_of(runs, stable_words, custom_resources)
        # The user may name a plan of an earlier exploration, whose request only some of the
        # present runs have made.
        if options.plans:
            plans += [plan for run in runs for plan in plans_of([run], stable_words)]
        return plans

    # Judging attempts, and learning from them.

    def judge(self, attempt: Attempt) -> list[Difference]:
        """Return the differences of an attempt that no undisturbed run so far has had."""
        return [
            difference
            for difference in findings.current_differences(attempt, self.reference)
            if difference.symptom not in self.violations
            and not (self.repeats_writes and difference.path == REPEATED_WRITE_PATH)
        ]

    def excuses(self, suspect: Attempt) -> bool:
        """Return whether a failed attempt no longer counts, by what has been learned since.

        Either its differences have turned out to be normal, or the operator was given too little
        time.
        """
        # `patience_s` may have grown since the attempt. A shortfall of up to 1 s is ignored.
        was_hasty = 0 < suspect.waited_s < self.patience_s - 1
        return was_hasty or not self.judge(suspect)

    def findings_without_fault(self) -> list[Finding]:
        """Return what is wrong without any fault."""
        steps = [activity.step for activity in self.activities[0]]
        races = [race for key, race in self.reference.races.items() if key not in self.late_races]
        violations = (
            findings.for_violation(step, difference, steps)
            for step, difference in self.violations.values()
        )
        return [*findings.for_races(races, steps), *violations]

    def learn_from_unfired(self, attempt: Attempt) -> None:
        """Learn from a run whose fault never fired, if its objects differ nevertheless."""
        # If the attempt ended at the last step that matched, the operator was restarted after the
        # match, to give it a stale view. That restart caused the differences, so the run was not
        # undisturbed.
        if attempt.previous == attempt.step:
            return
        if findings.current_differences(attempt, self.reference, only_objects=True):
            self._add_trace(attempt.trace)

    def learn_from_control(self, control: Attempt) -> None:
        """Learn from a control: what differs in it is not caused by any fault."""
        for difference in control.differences:
            # Differences in the objects' state are not violations; the trace below covers them.
            if difference.type in ("invariant", "crash", "busy", "scenario"):
                self.violations.setdefault(difference.symptom, (control.step, difference))
        if control.trace:
            earlier_races = self.reference.races
            self._add_trace(control.trace)
            if control.has_fired:  # for a control this means that it matched before it waited
                for key, race in self.reference.races.items():
                    if key not in earlier_races:
                        self.late_races[key] = race

    def _add_trace(self, trace: Sequence[State]) -> None:
        self._traces.append([*trace])
        self._rebuild_reference()

    def _rebuild_reference(self) -> None:
        shared = self._shared
        self.reference = Reference(
            shared.initial_objects, self._traces, shared.ignores, self._simultaneous_runs
        )

    # Making the reference runs.

    async def record(self, count: int, stage: Stage) -> None:
        """Make reference runs, which take each step together. Raises ExploreError."""
        runs: list[Run] = []
        async with AsyncExitStack() as stack:
            for _ in range(count):
                runs.append(await stack.enter_async_context(open_run(self._shared, stage)))
            traces: list[list[State]] = [[] for _ in runs]
            self._traces += traces
            self._simultaneous_runs = count
            await _in_all_runs(runs, Run.start)
            while True:
                await self._record_states(runs, traces)
                for run in runs:
                    self._record_violations(run)
                    self._record_activity(run)
                have_next_step = await _in_all_runs(runs, Run.next_step)
                if not all(have_next_step):
                    break
            self.activities += [run.activities for run in runs]
            step_counts = {len(activities) for activities in self.activities}
            if any(have_next_step) or len(step_counts) > 1:
                raise ExploreError("the scenario must have the same number of steps in every run")
        self._operator_report = runs[0].operator.report()

    def _record_violations(self, run: Run) -> None:
        """Record the invariants that the current step is the first to violate."""
        step = len(run.activities)
        for violation in run.violations():
            self.violations.setdefault(violation.symptom, (step, violation))

    def _record_activity(self, run: Run) -> None:
        """Record a step, without the requests that came only because the run waited so long."""
        end = max((self._idle_at.pop(run), *run.progress_times()))
        run.end_step()
        run.observer.end_step()
        # Watches and an informer's first list (`allows_stale`) are kept however late they came.
        kept = (
            request
            for request in run.activities[-1].requests
            if request.time <= end or request.verb == "watch" or request.allows_stale
        )
        run.activities[-1] = replace(run.activities[-1], requests=tuple(kept))

    async def _wait_for_end_of_step(self, run: Run) -> None:
        """Wait until an undisturbed step is over, and learn its pauses. Raises Stuck."""
        step = len(run.activities)
        began = time.monotonic()
        quiet_s = self._shared.options.quiet_s
        ignores = self._shared.ignores
        if unmet := await run.wait_for_assertions():
            raise Stuck(unmet[0])
        futile_write = await run.wait_until_idle(quiet_s)
        self.repeats_writes |= futile_write is not None
        self._idle_at[run] = time.monotonic()
        if "kopf" in " ".join(run.operator.command) or run.observer.has_seen_kopf:
            self._is_kopf = True
        has_come_to_rest = await run.outlast_pause(self._linger_s(run, step))
        if not has_come_to_rest:
            for pattern in history.periodic_fields(run.observer.history, ignores, quiet_s):
                ignores.add(pattern)
                self.notes[f"Not compared, because it changes periodically: {pattern}"] = None
        self._learn_pauses(run, step, began)
        for pod, reason, message in history.blocked_pods(run.observer.history):
            remark = f"After step {step}, {pod} cannot start: {message or reason}"
            self.blocked_pods.setdefault(reason, remark)
        no_longer_met = await run.check_assertions()
        if no_longer_met:
            self.transient_steps.add(step)

    def _linger_s(self, run: Run, step: int) -> float:
        """Return how long an idle run waits for a timer of the operator before its step ends."""
        quiet_s = self._shared.options.quiet_s
        wait_s = max(self.pause_s(step), quiet_s * LINGER_FACTOR)
        if not any(request.verb == "watch" for request in run.operator.proxy.requests):
            wait_s = max(wait_s, self.patience_s)  # the operator polls
        is_among_first_runs = not self.activities
        # The long wait applies at startup, and after a step in which objects have changed.
        if is_among_first_runs and (run.observer.history or step == 0):
            wait_s = max(wait_s, FIRST_RUNS_LINGER_S * RETRY_MARGIN * min(1, quiet_s))
        return wait_s

    def _learn_pauses(self, run: Run, step: int, began: float) -> None:
        """Record the pauses in a step's progress, unless that progress never ended."""
        options = self._shared.options
        watch_times = [
            request.time for request in run.operator.proxy.requests if request.verb == "watch"
        ]
        times = [began, *run.progress_times()]
        if step == 0:  # at startup, the first watch is progress too
            times += watch_times[:1]
        if max(times) > self._idle_at[run] + options.settle_s:
            self.notes[f"Objects keep changing after step {step}, so it has no clear end."] = None
        else:
            self._pauses[step].append(history.pauses(times, options.quiet_s))

    async def _record_states(self, runs: list[Run], traces: list[list[State]]) -> None:
        """Record the state after a step. Runs that disagree get the time to catch up."""
        await _in_all_runs(runs, self._wait_for_end_of_step)
        step = len(traces[0])
        deadline = time.monotonic() + self.confirmation_s
        while True:
            for run, trace in zip(runs, traces, strict=True):
                trace[step:] = [run.observer.state()]  # replaces that of the previous round
            self._rebuild_reference()
            if not any(race.step == step for race in self.reference.races.values()):
                return
            left_s = deadline - time.monotonic()
            if left_s <= 0:
                # The disagreement stays as a race, unless a stalled cluster may explain it, which
                # raises.
                for run in runs:
                    run.observer.check_not_stalled()
                return
            await first_of(*(run.wait_for_change(left_s) for run in runs))
            await _in_all_runs(runs, lambda run: run.wait_until_idle(self._shared.options.quiet_s))


async def record_baseline(shared: SharedSetup, stage: Stage) -> Baseline:
    """Make all reference runs. Raises ExploreError."""
    baseline = Baseline(shared)
    options = shared.options
    batch_sizes = [1] * options.references if options.jobs == 1 else [options.references]
    for count in batch_sizes:
        await baseline.record(count, stage)
    return baseline


async def _in_all_runs[R](runs: Sequence[Run], work: Callable[[Run], Awaitable[R]]) -> list[R]:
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
    return [task.result() for task in results]
