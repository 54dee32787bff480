"""The runtime shared by all controllers: informers → queue → observe → reconcile → perform.

The queue is level-triggered: it holds keys to reconcile, never operations. A failing key is retried
with backoff and does not block others; an exception outside a reconcile crashes the process.

A key identifies what to reconcile, usually as (namespace, name). It is reconciled again only once
it is "settled": the caches show the writes of its last reconcile. Otherwise a ReplicaSet, for
example, would create its pods twice. Kubernetes uses `ControllerExpectations` for that purpose.
"""

import asyncio
from collections.abc import Awaitable, Callable, Hashable, Iterable, Iterator
from datetime import datetime
from functools import partial
from typing import Any, Protocol

from pybernetes.client.informer import Informer
from pybernetes.client.kinds import Kind
from pybernetes.client.writes import Writes
from pybernetes.component.clock import Clock
from pybernetes.component.rpc.progress import Blocked, Progress
from pybernetes.component.workqueue import WorkQueue
from pybernetes.logs import get_logger
from pybernetes.machinery import errors
from pybernetes.primitives.dataclass import dataclass

from .core.actions import Action, RecheckAt, written_kinds
from .perform import RecordWrite
from .uncertain_writes import UncertainWrites, is_outcome_unknown

UNSETTLED_RECHECK_S = 1.0
"""The requeue delay for a key that is not settled. The write's watch event requeues it sooner."""

COOLDOWN_S_PER_OBJECT = 100e-6
"""The pause between two reconciles of a key, for each object that a reconcile reads.

It limits a key to about a tenth of a core during a burst of changes.
"""
COOLDOWN_MIN_S = 0.01
"""Shorter cooldowns are not worth a timer."""

_RACES = (errors.Conflict, errors.AlreadyExists, errors.NotFound)
"""Retryable errors that indicate a concurrent write or a stale cache."""
_OUTAGES = (errors.Unavailable, errors.Timeout)
"""Errors that indicate an API server outage, as opposed to a rejected request."""
RACES_TOLERATED = 3
"""Conflicts are routine; only more consecutive ones than this are reported as an error."""
RETRIES_BEFORE_BOOKMARK = 3
"""How often a key waits for a late cache's own events before it requests a bookmark."""
ERROR_CHARACTERS_MAX = 1_024


@dataclass(frozen=True, slots=True)
class SyncError:
    """A failed reconcile."""

    key: str
    message: str
    time: datetime


class Caches(Protocol):
    """Finds the informer in which a write will appear."""

    def find(self, kind: type[Kind]) -> Informer[Kind] | None:
        """Return the informer for a kind, if there is one."""
        ...


class Perform(Protocol):
    """Performs one action."""

    async def __call__(self, action: Action, record_write: RecordWrite) -> None:
        """Perform the action, and call `record_write` for each successful write."""
        ...


class Controller[K: Hashable, S]:
    """Runs observe, reconcile and perform for each queued key.

    `K` is the type of the keys, and `S` that of the state that is observed for one key.
    The queue gives a key to one worker at a time, however many changes arrive meanwhile.
    """

    def __init__(
        self,
        name: str,
        *,
        observe: Callable[[K], Awaitable[S | None]],
        reconcile: Callable[[S], Iterator[Action]],
        perform: Perform,
        keys: Callable[[], Iterable[K]],
        needs: Iterable[Informer[Kind]],
        caches: Caches,
        clock: Clock,
        progress: Progress,
        request_progress: Callable[[], Awaitable[str]],
        size: Callable[[S], int] = lambda observed: 0,
        workers_min: int = 1,
    ) -> None:
        """Create a controller, which does nothing until `run` is called.

        Args:
            name: Identifies the controller in logs and metrics.
            observe: Returns the reconciler's inputs for a key; None if there is nothing to do.
            reconcile: The pure decision. Each action is performed before the next is computed, so
                a failed write ends the reconcile.
            perform: Carries out one action.
            keys: Returns the keys to enqueue at the start.
            needs: The informers that must have synced before the first reconcile.
            caches: Where the controller's own writes will appear.
            clock: Turns the time of a `RecheckAt` into a delay.
            progress: The registry through which the process reports its pending work.
            request_progress: Asks the API server to send a bookmark on all watches, and returns
                the current resourceVersion.
            size: Returns how many objects a reconcile reads; the cooldown is proportional to it.
            workers_min: A lower bound for the `workers` of `run`.
        """
        self.name = name
        self.queue: WorkQueue[K] = WorkQueue(moved=progress.moved)
        self.last_error: SyncError | None = None
        progress.add(self)
        self._observe = observe
        self._count_objects = size
        self._workers_min = workers_min
        self._reconcile = reconcile
        self._perform = perform
        self._initial_keys = keys
        self._required_informers = tuple(needs)
        self._caches = caches
        self._clock = clock
        self._request_progress = request_progress
        self._writes: Writes[K] = Writes()
        """Each key's successful writes that the caches must show before its next reconcile."""
        self._uncertain_writes: UncertainWrites[K] = UncertainWrites(request_progress, clock)
        """Each key's writes that failed with a 5xx error, and so may have been stored anyway."""
        self._log = get_logger(name)

    def left(self) -> Iterator[str]:
        """Yield a description of each pending key, for `Progress`.

        If a key keeps failing and only waits for its next retry, its description is a `Blocked`
        string.
        """
        for key in self.queue.left():
            name = _format_key(key)
            failure = self.queue.failure(key)
            text = name if failure is None else f"{name} ({failure})"
            keeps_failing = self.queue.retries(key) > RACES_TOLERATED
            is_race = isinstance(failure, _RACES)
            is_blocked = keeps_failing and not is_race and self.queue.is_delayed(key)
            yield Blocked(text) if is_blocked else text

    async def request_bookmark_if_overdue(self, key: K) -> None:
        """Request a watch bookmark if a key has been retried often because the caches were too old.

        A bookmark advances the caches' resourceVersion even if no object changes. The request is
        repeated on each retry: a broken watch can lose the bookmark, and the next periodic one
        takes a minute.
        """
        if self.queue.retries(key) >= RETRIES_BEFORE_BOOKMARK:
            await self._request_progress()

    async def run(self, workers: int) -> None:
        """Wait for the caches to sync, enqueue all keys, and run the workers until cancelled."""
        for informer in self._required_informers:
            await informer.synced.wait()
        for key in self._initial_keys():
            self.queue.add(key)
        try:
            async with asyncio.TaskGroup() as tasks:
                for i in range(max(workers, self._workers_min)):
                    tasks.create_task(self._work(), name=f"{self.name}-{i}")
        finally:
            self.queue.drop_timers()

    async def _work(self) -> None:
        """Reconcile queued keys forever, and retry failed ones with backoff.

        Kubernetes: `processNextWorkItem`, `handleErr`.
        """
        while True:
            key = await self.queue.get()
            try:
                has_run = await self._reconcile_if_settled(key)
                if has_run:
                    self.queue.forget(key)  # resets the key's backoff
            except _RACES as error:
                self._log.debug("requeueing", key=key, reason=error.reason)
                if self.queue.retries(key) >= RACES_TOLERATED:
                    self._record_error(key, error.message)
                self.queue.retry(key, error)
            except errors.ApiError as error:
                self._log.warning(
                    "sync failed", key=_format_key(key), reason=error.reason, error=error.message
                )
                self._record_error(key, error.message)
                self.queue.retry(key, error)
            except Exception as error:  # boundary: one bad object must not stop the rest
                self._log.exception("sync failed", key=_format_key(key))
                self._record_error(key, repr(error))
                self.queue.retry(key, error)
            finally:
                self.queue.done(key)

    def _record_error(self, key: K, message: str) -> None:
        self.last_error = SyncError(
            _format_key(key), message[:ERROR_CHARACTERS_MAX], self._clock.now()
        )

    def rejection_message(self, key: K) -> str:
        """Return the API server's message if it rejected a write of the last reconcile, else "".

        Conflicts and outages do not count as rejections.
        """
        failure = self.queue.failure(key)
        if isinstance(failure, errors.ApiError) and not isinstance(failure, (*_RACES, *_OUTAGES)):
            return failure.message
        return ""

    async def _reconcile_if_settled(self, key: K) -> bool:
        """Reconcile a key if the caches show its previous writes; return whether it ran.

        Kubernetes: `SatisfiedExpectations`.
        """
        is_settled = await self._uncertain_writes.settled(key) and self._writes.settled(key)
        if not is_settled:
            self.queue.add_after(key, UNSETTLED_RECHECK_S)
            return False
        observed = await self._observe(key)
        if observed is None:
            self._writes.forget(key)
            return True
        cooldown_s = self._count_objects(observed) * COOLDOWN_S_PER_OBJECT
        if cooldown_s >= COOLDOWN_MIN_S:
            self.queue.rest(key, cooldown_s)  # no worker gets this key during the cooldown
        for action in self._reconcile(observed):
            if isinstance(action, RecheckAt):
                wait = action.when - self._clock.now()
                self.queue.recheck_after(key, wait.total_seconds())
            else:
                await self._perform_and_record(key, action)
        return True

    async def _perform_and_record(self, key: K, action: Action) -> None:
        """Perform an action, and record what the key's next reconcile must wait for."""
        try:
            await self._perform(action, partial(self._record_write, key))
        except errors.ApiError as error:
            if is_outcome_unknown(error):
                caches = map(self._caches.find, written_kinds(action))
                self._uncertain_writes.record(key, [cache for cache in caches if cache is not None])
            raise

    def _record_write(self, key: K, obj: Kind, is_deleted: bool) -> None:
        cache = self._caches.find(type(obj))
        if cache is None:
            return
        if is_deleted:
            self._writes.deleted(key, cache, obj)
        else:
            self._writes.wrote(key, cache, obj)


def controllers_of(progress: Progress) -> list[Controller[Any, Any]]:
    """Return the controllers of this process, by name."""
    controllers = (part for part in progress.parts() if isinstance(part, Controller))
    return sorted(controllers, key=lambda controller: controller.name)


def _format_key(key: Hashable) -> str:
    return "/".join(map(str, key)) if isinstance(key, tuple) else str(key)
