"""One run of the explorer: a fresh cluster, the operator behind its fault proxy, and a scenario.

A `Run` performs the scenario's steps, restarts the operator as a kubelet would, and can wait until
the operator and the cluster are idle. It judges nothing. The module `references` drives the runs
without faults, and the module `attempt` drives those with a fault.

For each step, such a driver calls `next_step`, waits (`wait_until_idle`, `wait_for_assertions`),
inspects the result and calls `end_step`. Meanwhile `supervise` runs in the background, and the
`observer` records each change of an object.
"""

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import (
    AbstractAsyncContextManager,
    AsyncExitStack,
    aclosing,
    asynccontextmanager,
    suppress,
)

from pybernetes.client.connection import Connection, open_connection
from pybernetes.client.settle import Components, NotSettledError
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.machinery.redaction import Redactor
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ..accounts import FIELD_MANAGER
from ..clusters import ClusterPool, cause_of
from ..core import history
from ..core.plans import Activity, is_compared_write
from ..core.reference import Difference
from ..core.report import Step
from ..core.requests import Request
from ..core.states import Ignores, Key
from ..launch import Settings, launch
from ..operator import Command, Operator, OperatorError, OperatorExited, first_of
from ..snapshot import Snapshot
from .failures import Stage
from .observer import Observer, open_observer
from .scenario import REQUEST_S, AssertedStep, ExploreError, Options, Scenario, Target
from .tasks import in_background, slowdown

STARTUP = Step("the operator starts")
LIVENESS_S = 0.1
"""How often an operator that is down is checked, and the first delay of a restart."""
RESTARTS_MAX = 5
POLLING_REPEATS_MIN = 3
"""An operator counts as polling once it has made the same request this often since a change."""
CHANGES_MAX = 100
"""An object that changes more often during one step is taken to change endlessly."""
ANSWER_S = 5.0
"""The extra time in which a cluster that does not settle can report why."""
MATCH_QUIET_S = 0.15
"""How long to wait for silence when no more changes are expected.

That is so after a step that has no fault, and whose result matches the undisturbed runs.
"""
ASSERTION_POLL_S = 0.5
"""How often a step's assertions are checked; they can be commands, for which there is no event."""
ASSERTION_PATH = ("assertion",)
"""The `path` that marks a Difference as a failed assertion of a step."""
REPEATED_WRITE_PATH = ("repeats",)
"""The `path` that marks a Difference as a write that is repeated without effect."""


@dataclass(frozen=True, slots=True)
class SharedSetup:
    """What all runs of an exploration share."""

    scenario: Scenario
    command: Command
    options: Options
    launch_settings: Settings
    pool: ClusterPool
    snapshot: Snapshot
    initial_objects: Mapping[Key, Json]
    """The snapshot's objects."""
    ignores: Ignores
    redactor: Redactor
    """Knows the Secrets of the snapshot and of all runs so far."""


class Stuck(Exception):
    """A run cannot go on: the operator crashes or stays busy, or the scenario fails."""

    def __init__(self, difference: Difference) -> None:
        super().__init__(difference.message)
        self.difference = difference


class Run:
    """Performs a scenario step by step. Create it with `open_run`."""

    def __init__(
        self,
        shared: SharedSetup,
        spec: ClusterSpec,
        connection: Connection,
        components: Components,
        observer: Observer,
        operator: Operator,
        stage: Stage,
    ) -> None:
        self._options = shared.options
        self._ignores = shared.ignores
        self._stage = stage
        self._connection = connection
        self._components = components
        self.observer = observer
        self.operator = operator
        self.on_settle: Callable[[], Awaitable[object]] = self._wait_for_default_quiet
        """What a scenario's own `settle` does."""
        # The lambda looks `on_settle` up at each call, since the run's driver may replace it.
        target = Target(spec, connection, self._options.namespace, lambda: self.on_settle())
        self.steps = shared.scenario.steps(target)
        self.activities: list[Activity] = []
        """What happened during each step that has ended: requests, changes and notes."""
        self.step = STARTUP
        self.restarts = 0
        self.is_disturbed = False
        """Whether a fault has been set. From then on, the operator is restarted if it ends."""
        self._is_up = asyncio.Event()
        """Clear until the operator has started, and while `supervise` is restarting it."""
        self._should_run = False
        """False before the start and after `kill`, when the operator is down on purpose."""
        self._crash_message = ""
        """The error with which the operator has ended for good; "" if it has not."""
        self._step_began = 0.0
        self._notes: list[tuple[float, str]] = []

    @property
    def _settle_s(self) -> float:
        return self._options.settle_s * slowdown()

    async def _wait_for_default_quiet(self) -> Request | None:
        return await self.wait_until_idle(self._options.quiet_s)

    def note(self, text: str) -> None:
        """Add a line to the timeline that a finding shows."""
        self._notes.append((time.monotonic(), text))

    async def start(self) -> None:
        """Start the operator. Raises Stuck."""
        try:
            await self.operator.start(self._settle_s, admin=self._connection)
        except OperatorError as error:
            # An exit that a fault may have caused is left to `supervise`, which restarts it.
            if not (self.is_disturbed and isinstance(error, OperatorExited)):
                raise Stuck(Difference("crash", message=str(error))) from None
        self._should_run = True
        self._is_up.set()

    async def kill(self) -> None:
        """Kill the operator, and leave it down."""
        self._should_run = False
        await self.operator.kill()

    async def supervise(self) -> None:
        """Restart the operator whenever a fault has ended it, as a kubelet would."""
        while not self._crash_message:
            await self.operator.ended()
            await asyncio.sleep(LIVENESS_S)
            if not self._should_run or self.operator.is_running:
                continue
            await self._restart_or_give_up()
        # Wake every waiter, so that it finds the crash.
        self._is_up.set()
        self.observer.has_changed.set()

    async def _restart_or_give_up(self) -> None:
        """Restart an operator that has ended, with a backoff, or else set `_crash_message`."""
        self._is_up.clear()
        try:
            self.operator.check()  # raises an error that describes the exit
        except OperatorExited as error:
            first_line, _, _ = str(error).partition("\n")
            self.note(first_line)
            if not self.is_disturbed or self.restarts >= RESTARTS_MAX:
                self._crash_message = str(error)
                return
        await asyncio.sleep(LIVENESS_S * (2**self.restarts - 1))
        self.restarts += 1
        self.note("the operator starts again")
        try:
            await self.start()
        except Stuck as error:
            self._crash_message = str(error)
        self.observer.has_changed.set()

    async def next_step(self) -> bool:
        """Perform the next step; return False if there is none. Raises Stuck."""
        self._stage.name = f"step {len(self.activities)}"
        try:
            step = await anext(self.steps, None)
        except ExploreError as error:
            raise Stuck(Difference("scenario", message=str(error))) from error.__cause__
        self.step = step or self.step
        return step is not None

    def activity(self) -> Activity:
        """Return what has happened during the current step."""
        requests = tuple(self.operator.requests_since(self._step_began))
        return Activity(self.step, requests, tuple(self.observer.history), tuple(self._notes))

    def end_step(self) -> None:
        """Record the current step."""
        self.activities.append(self.activity())
        self._step_began = time.monotonic()
        self._notes = []
        self.observer.change_counts.clear()
        self.observer.history.clear()

    async def check_assertions(self) -> list[Difference]:
        """Return the failure of the current step's assertions, if any. Raises Stuck."""
        self._raise_if_stuck()
        message = await self.step.unmet() if isinstance(self.step, AssertedStep) else ""
        return [Difference("scenario", path=ASSERTION_PATH, message=message)] if message else []

    async def wait_for_assertions(self) -> list[Difference]:
        """Repeat `check_assertions` until they hold or the step's timeout has passed."""
        step = self.step
        began = time.monotonic()
        timeout_s = step.timeout_s if isinstance(step, AssertedStep) else 0
        while True:
            failures = await self.check_assertions()
            if not failures or time.monotonic() >= began + timeout_s * slowdown():
                return failures
            await asyncio.sleep(ASSERTION_POLL_S)

    def progress_times(self) -> list[float]:
        """Return the times at which the current step has made progress."""
        return history.progress_times(self.observer.history, self._ignores)

    async def outlast_pause(self, pause_s: float) -> bool:
        """Once idle, wait until there has been no progress for `pause_s`. Raises Stuck.

        Returns False if the progress does not stop within the time that a step has to settle.
        """
        known_progress = self.progress_times()
        pause_ends_at = time.monotonic() + pause_s
        give_up_at = pause_ends_at + self._options.settle_s
        while pause_ends_at <= give_up_at:
            left_s = pause_ends_at - time.monotonic()
            if left_s <= 0:
                return True
            await self.wait_for_change(left_s)
            await self.wait_until_idle(MATCH_QUIET_S)
            progress = self.progress_times()
            if progress != known_progress:
                known_progress = progress
                pause_ends_at = time.monotonic() + pause_s
        return False

    async def wait_until_idle(self, quiet_s: float) -> Request | None:
        """Wait until no object has changed for `quiet_s`, and the operator is idle or only polls.

        Returns a write that it keeps repeating without effect, if there is one. Raises Stuck.
        """
        began = time.monotonic()
        try:
            async with asyncio.timeout(self._settle_s + ANSWER_S):
                # The cluster and the operator can each give the other more work. So wait for one
                # and then the other, until a round passes without a change.
                while True:
                    await self._is_up.wait()
                    await self._settle_cluster()
                    self.observer.has_changed.clear()
                    since = time.monotonic()
                    await first_of(
                        self._wait_for_operator(quiet_s, since), self.observer.has_changed.wait()
                    )
                    await self.observer.catch_up()
                    self._raise_if_stuck()
                    if self._has_stayed_idle():
                        return self._futile_write(since)
        except TimeoutError:
            # Explain with the second half of the wait only.
            halfway = (began + time.monotonic()) / 2
            why = self.operator.why_busy(since=halfway)
            message = f"the operator is not idle after {self._options.settle_s:g} s. {why}"
            raise Stuck(Difference("busy", message=message)) from None

    def _has_stayed_idle(self) -> bool:
        """Whether the last wait ended without a change of an object, or an exit of the operator."""
        has_exited = not self.operator.is_running and self._should_run
        is_restarting = not self._is_up.is_set()
        return not (has_exited or is_restarting or self.observer.has_changed.is_set())

    def _raise_if_stuck(self) -> None:
        if self._crash_message:
            raise Stuck(Difference("crash", message=self._crash_message))
        for key, count in self.observer.change_counts.most_common(1):
            if count > CHANGES_MAX:
                message = f"writes never stop: {key} has changed more than {CHANGES_MAX} times"
                raise Stuck(Difference("busy", key, message=message))

    async def _settle_cluster(self) -> None:
        try:
            await self._components.settle(self._settle_s, ignore_blocked=True)
        except NotSettledError as error:
            raise Stuck(Difference("busy", message=str(error))) from None
        await self.observer.catch_up()

    async def _wait_for_operator(self, quiet_s: float, since: float) -> None:
        """Wait until the operator is idle, or only repeats requests that it has made `since`."""

        async def wait_until_asleep() -> None:
            self.operator.quiet_s = quiet_s
            with suppress(OperatorExited):
                await self.operator.idle()
            if not self.operator.is_running:
                await asyncio.sleep(LIVENESS_S)  # until `supervise` has noticed

        async def wait_until_polling() -> None:
            await asyncio.sleep(quiet_s)
            while not self._repeated_requests(since):  # noqa: ASYNC110
                await asyncio.sleep(quiet_s / POLLING_REPEATS_MIN)

        await first_of(wait_until_asleep(), wait_until_polling())

    def _futile_write(self, since: float) -> Request | None:
        """Return a write that the operator repeats without effect; None if there is none.

        A write can change an object without the observer counting it, by renewing a time or an
        ignored field. Then the repetition has a purpose, and the result is None too.
        """
        requests = self.operator.requests_since(since)
        if any(request.changed and is_compared_write(request) for request in requests):
            return None
        return next(filter(is_compared_write, self._repeated_requests(since)), None)

    def _repeated_requests(self, since: float) -> list[Request]:
        """Return the requests that the operator has made again and again since a time."""
        requests = [
            request for request in self.operator.requests_since(since) if not request.is_heartbeat
        ]
        # Requests for Events and for non-resource URLs ("") do not count as polling.
        by_text = {
            str(request): request for request in requests if request.resource not in ("", "events")
        }
        counts = Counter(map(str, requests))
        return [request for text, request in by_text.items() if counts[text] >= POLLING_REPEATS_MIN]

    async def wait_for_change(self, timeout_s: float) -> None:
        """Once idle, wait at most `timeout_s` for an object to change or the operator to end."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self.observer.has_changed.wait()

    def violations(self, skipped: Sequence[object] = ()) -> list[Difference]:
        """Return the violations of the user's invariants, except those with a `skipped` symptom.

        Raises ExploreError if an invariant's own code fails.
        """
        violations = []
        for invariant in self._options.invariants:
            name = getattr(invariant, "__name__", repr(invariant))
            try:
                verdict = invariant(self.observer.objects())
                problem = "it returned False" if verdict is False else ""
            except (AssertionError, LookupError) as error:
                problem = f"{type(error).__name__}: {error}"
            except Exception as error:
                raise ExploreError(f"invariant {name} fails: {cause_of(error)}") from error
            message = f"invariant {name} is violated: {problem}"
            if problem:
                path = (name, str(self._options.invariants.index(invariant)))
                violations.append(Difference("invariant", path=path, message=message))
        return [violation for violation in violations if violation.symptom not in skipped]


def connect(spec: ClusterSpec) -> AbstractAsyncContextManager[Connection]:
    """Open the connection of a scenario."""
    return open_connection(spec.kubeconfig, field_manager=FIELD_MANAGER, timeout_s=REQUEST_S)


@asynccontextmanager
async def open_run(shared: SharedSetup, stage: Stage) -> AsyncIterator[Run]:
    """Yield a run whose operator has not started yet; afterwards nothing of it is left."""
    stage.name = "startup"
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        spec = await enter(shared.pool.fresh(shared.snapshot))
        connection = await enter(connect(spec))
        operator = await enter(
            launch(
                shared.command,
                shared.launch_settings,
                connection,
                kubeconfig=spec.kubeconfig,
                ca_dir=spec.pki,
                namespace=shared.options.namespace,
            )
        )
        components = await shared.pool.components(spec)
        if operator.webhooks:
            await components.settle(ignore_blocked=True)
        observer = await enter(
            open_observer(spec, shared.initial_objects, shared.ignores, shared.redactor)
        )
        run = Run(
            shared,
            spec=spec,
            connection=connection,
            components=components,
            observer=observer,
            operator=operator,
            stage=stage,
        )
        await enter(aclosing(run.steps))
        await enter(in_background(run.supervise()))
        yield run
        stage.name = "clean-up"
