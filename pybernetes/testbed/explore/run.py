"""One run of a scenario: a fresh cluster, the operator behind a proxy, and waiting for both."""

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
from .observer import Observer, observing
from .scenario import REQUEST_S, AssertedStep, ExploreError, Options, Scenario, Target
from .tasks import in_background, slowdown

STARTUP = Step("the operator starts")
LIVENESS_S = 0.1
"""How often an operator that is down is checked, and the first delay of a restart."""
RESTARTS_MAX = 5
POLLS = 3
"""An operator that has made a request this often since the last change only polls."""
CHANGES_MAX = 100
"""An object that changes this often during one step never stops changing."""
ANSWER_S = 5.0
"""The extra time for a cluster that does not settle to say why."""
MATCH_QUIET_S = 0.15
"""The quiet time where nothing more is expected, as after a step that matches and has no fault."""
ASSERTION_S = 0.5
"""How often a step's assertions are checked; they can be commands, for which there is no event."""
ASSERTION = ("assertion",)
"""The path of the difference that they do not hold."""
REPEATS = ("repeats",)
"""The path of the difference that the operator repeats a write without effect."""


@dataclass(frozen=True, slots=True)
class Setting:
    """What all runs of an exploration share."""

    scenario: Scenario
    command: Command
    options: Options
    launch: Settings
    pool: ClusterPool
    snapshot: Snapshot
    start: Mapping[Key, Json]
    """The snapshot's objects."""
    ignores: Ignores


class Stuck(Exception):
    """A run cannot go on."""

    def __init__(self, difference: Difference) -> None:
        super().__init__(difference.message)
        self.difference = difference


class Run:
    """Performs a scenario step by step. Create it with `running`."""

    def __init__(
        self,
        setting: Setting,
        spec: ClusterSpec,
        connection: Connection,
        components: Components,
        observer: Observer,
        operator: Operator,
        stage: Stage,
    ) -> None:
        self._options = setting.options
        self._ignores = setting.ignores
        self._stage = stage
        self._connection = connection
        self._components = components
        self.observer = observer
        self.operator = operator
        self.on_settle: Callable[[], Awaitable[object]] = lambda: self.rest(self._options.quiet_s)
        """What a scenario's own `settle` does."""
        target = Target(spec, connection, self._options.namespace, lambda: self.on_settle())
        self.steps = setting.scenario.steps(target)
        self.activities: list[Activity] = []
        """One for each step that has ended."""
        self.step = STARTUP
        self.restarts = 0
        self.is_disturbed = False
        """Whether a fault has been set. From then on, the operator is restarted if it ends."""
        self._is_up = asyncio.Event()
        self._is_wanted = False
        self._crash = ""
        self._step_began = 0.0
        self._notes: list[tuple[float, str]] = []

    @property
    def _settle_s(self) -> float:
        return self._options.settle_s * slowdown()

    def note(self, text: str) -> None:
        """Add a line to the timeline."""
        self._notes.append((time.monotonic(), text))

    async def start(self) -> None:
        """Start the operator. Raises Stuck."""
        try:
            await self.operator.start(self._settle_s, admin=self._connection)
        except OperatorError as error:
            if not (self.is_disturbed and isinstance(error, OperatorExited)):
                raise Stuck(Difference("crash", message=str(error))) from None
        self._is_wanted = True
        self._is_up.set()

    async def kill(self) -> None:
        """Kill the operator, and leave it down."""
        self._is_wanted = False
        await self.operator.kill()

    async def supervise(self) -> None:
        """Restart the operator whenever a fault has ended it, as a kubelet would."""
        while not self._crash:
            await self.operator.ended()
            await asyncio.sleep(LIVENESS_S)
            if not self._is_wanted or self.operator.is_running:
                continue
            self._is_up.clear()
            try:
                self.operator.check()
            except OperatorExited as error:
                self.note(str(error).partition("\n")[0])
                if not self.is_disturbed or self.restarts >= RESTARTS_MAX:
                    self._crash = str(error)
                    break
            await asyncio.sleep(LIVENESS_S * (2**self.restarts - 1))
            self.restarts += 1
            self.note("the operator starts again")
            try:
                await self.start()
            except Stuck as error:
                self._crash = str(error)
            self.observer.has_changed.set()
        self._is_up.set()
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
        self.observer.changes.clear()
        self.observer.history.clear()

    async def unmet(self) -> list[Difference]:
        """Return the failure of the current step's assertions, if any. Raises Stuck."""
        self._check()
        message = await self.step.unmet() if isinstance(self.step, AssertedStep) else ""
        return [Difference("scenario", path=ASSERTION, message=message)] if message else []

    async def until_asserted(self) -> list[Difference]:
        """Like `unmet`, but give the assertions their time."""
        step = self.step
        began = time.monotonic()
        timeout_s = step.timeout_s if isinstance(step, AssertedStep) else 0
        while (unmet := await self.unmet()) and time.monotonic() < began + timeout_s * slowdown():  # noqa: ASYNC110
            await asyncio.sleep(ASSERTION_S)
        return unmet

    def progress(self) -> list[float]:
        """Return the times at which the current step has made progress."""
        return history.progress(self.observer.history, self._ignores)

    async def outlast(self, pause_s: float) -> bool:
        """After `rest`, wait until there has been no progress for `pause_s`. Raises Stuck.

        Returns False if there is no end to it.
        """
        seen = self.progress()
        deadline = time.monotonic() + pause_s
        limit = deadline + self._options.settle_s
        while (left_s := deadline - time.monotonic()) > 0 and deadline <= limit:
            await self.wait_for_change(left_s)
            await self.rest(MATCH_QUIET_S)
            if seen != (seen := self.progress()):
                deadline = time.monotonic() + pause_s
        return deadline <= limit

    async def rest(self, quiet_s: float) -> Request | None:
        """Wait until no object has changed for `quiet_s`, and the operator is idle or only polls.

        Returns a write that it keeps repeating without effect, if there is one. Raises Stuck.
        """
        began = time.monotonic()
        try:
            async with asyncio.timeout(self._settle_s + ANSWER_S):
                while True:
                    await self._is_up.wait()
                    await self._settle_cluster()
                    self.observer.has_changed.clear()
                    since = time.monotonic()
                    await first_of(self._idle(quiet_s, since), self.observer.has_changed.wait())
                    await self.observer.catch_up()
                    self._check()
                    is_alive = self.operator.is_running or not self._is_wanted
                    if is_alive and self._is_up.is_set() and not self.observer.has_changed.is_set():
                        return self._futile_write(since)
        except TimeoutError:
            why = self.operator.why_busy((began + time.monotonic()) / 2)
            message = f"the operator is not idle after {self._options.settle_s:g} s. {why}"
            raise Stuck(Difference("busy", message=message)) from None

    def _check(self) -> None:
        if self._crash:
            raise Stuck(Difference("crash", message=self._crash))
        for key, count in self.observer.changes.most_common(1):
            if count > CHANGES_MAX:
                message = f"writes never stop: {key} has changed more than {CHANGES_MAX} times"
                raise Stuck(Difference("busy", key, message=message))

    async def _settle_cluster(self) -> None:
        try:
            await self._components.settle(self._settle_s, ignore_blocked=True)
        except NotSettledError as error:
            raise Stuck(Difference("busy", message=str(error))) from None
        await self.observer.catch_up()

    async def _idle(self, quiet_s: float, since: float) -> None:
        async def sleeps() -> None:
            self.operator.quiet_s = quiet_s
            with suppress(OperatorExited):
                await self.operator.idle()
            if not self.operator.is_running:
                await asyncio.sleep(LIVENESS_S)  # until `supervise` has noticed

        async def polls() -> None:
            await asyncio.sleep(quiet_s)
            while not self._repeated(since):  # noqa: ASYNC110
                await asyncio.sleep(quiet_s / POLLS)

        await first_of(sleeps(), polls())

    def _futile_write(self, since: float) -> Request | None:
        """Return a repeated write, unless the operator is renewing a time or an ignored field."""
        if any(e.changed and is_compared_write(e) for e in self.operator.requests_since(since)):
            return None
        return next(filter(is_compared_write, self._repeated(since)), None)

    def _repeated(self, since: float) -> list[Request]:
        """Return the requests that the operator has made again and again since a time."""
        requests = [each for each in self.operator.requests_since(since) if not each.is_heartbeat]
        by_text = {str(each): each for each in requests if each.resource not in ("", "events")}
        counts = Counter(map(str, requests))
        return [each for text, each in by_text.items() if counts[text] >= POLLS]

    async def wait_for_change(self, timeout_s: float) -> None:
        """Wait at most `timeout_s` for an object to change after `rest`, or the operator to end."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self.observer.has_changed.wait()

    def violations(self, skipped: Sequence[object] = ()) -> list[Difference]:
        """Return the violations of the user's invariants. Raises ExploreError if one is broken."""
        found = []
        for invariant in self._options.invariants:
            name = getattr(invariant, "__name__", repr(invariant))
            try:
                problem = "it returned False" if invariant(self.observer.objects()) is False else ""
            except (AssertionError, LookupError) as error:
                problem = f"{type(error).__name__}: {error}"
            except Exception as error:
                raise ExploreError(f"invariant {name} fails: {cause_of(error)}") from error
            message = f"invariant {name} is violated: {problem}"
            if problem:
                path = (name, str(self._options.invariants.index(invariant)))
                found.append(Difference("invariant", path=path, message=message))
        return [each for each in found if each.symptom not in skipped]


def connect(spec: ClusterSpec) -> AbstractAsyncContextManager[Connection]:
    """Open the connection of a scenario."""
    return open_connection(spec.kubeconfig, field_manager=FIELD_MANAGER, timeout_s=REQUEST_S)


@asynccontextmanager
async def running(setting: Setting, stage: Stage) -> AsyncIterator[Run]:
    """Yield a run whose operator has not started yet; afterwards nothing of it is left."""
    stage.name = "startup"
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        spec = await enter(setting.pool.fresh(setting.snapshot))
        connection = await enter(connect(spec))
        operator = await enter(
            launch(
                setting.command,
                setting.launch,
                connection,
                kubeconfig=spec.kubeconfig,
                ca_dir=spec.pki,
                namespace=setting.options.namespace,
            )
        )
        components = await setting.pool.components(spec)
        if operator.webhooks:
            await components.settle(ignore_blocked=True)
        observer = await enter(observing(spec, setting.start, setting.ignores))
        run = Run(setting, spec, connection, components, observer, operator, stage)
        await enter(aclosing(run.steps))
        await enter(in_background(run.supervise()))
        yield run
        stage.name = "clean-up"
