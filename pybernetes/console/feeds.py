"""The informers that fill the web console's model, and adapt to the user's RBAC permissions.

A `Feed` keeps one kind current. It always has a cluster-wide `Reader`. While that one is refused,
it also has a reader for each namespace that a page shows. Permissions can change at any time, so
the owner of the feeds calls `recheck` now and then.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable, Collection
from typing import Any, Final

from pybernetes.api.apps_v1 import ReplicaSet
from pybernetes.api.core_v1 import Event, Node, Pod
from pybernetes.client.informer import Informer
from pybernetes.client.objects import Listed, ObjectsClient
from pybernetes.client.reflector import List
from pybernetes.diagnosis.core.snapshot import FIELD_SELECTORS
from pybernetes.machinery import errors

from .core.model import Model

APPLY_BATCH_SIZE: Final = 500
"""Applying a list yields to other tasks after this many objects."""

_CLUSTER_WIDE: Final = ""
"""The namespace of the reader that reads all namespaces."""
_NUMEROUS_KINDS: Final = (Pod, ReplicaSet, Event, Node)
"""The kinds with so many objects that their managedFields are not read."""
_TRANSIENT_ERRORS: Final = (errors.Unavailable, errors.Timeout, errors.TooManyRequests, errors.Gone)


class Reader(Informer[Any]):
    """An informer that stays empty while its list request is denied, and retries on `recheck`.

    It overrides three methods of `Informer`: `_list_or_watch`, `_listed` and `_report`. The
    inherited `_reflector` decides whether to list or to watch next, and turns responses into
    changes. The inherited `_apply` passes a change to the `_indexes` and the handlers.
    """

    def __init__(
        self,
        client: ObjectsClient,
        kind: type[Any],
        namespace: str,
        on_access_change: Callable[[], None],
    ) -> None:
        """`on_access_change` is called when `is_readable` or `is_refused` changes."""
        super().__init__(
            client,
            kind,
            namespace=namespace,
            field_selector=FIELD_SELECTORS.get(kind, ""),
            # managedFields tell which controller manages an object.
            managed_fields=kind not in _NUMEROUS_KINDS,
            rng=random.Random(),
        )
        self.is_readable = False
        """Whether a whole list has been applied."""
        self.is_refused = False
        """Whether the last list failed with an error that a retry would not fix."""
        self._on_access_change = on_access_change
        self._is_watch_refused = False
        self._recheck_interrupt: asyncio.Timeout | None = None
        """A timeout without a deadline around the current wait; `recheck` expires it."""

    def recheck(self) -> None:
        """Repeat the last request. The server authorizes a watch only when it starts."""
        if self._recheck_interrupt is not None and not self._recheck_interrupt.expired():
            self._recheck_interrupt.reschedule(0)

    def applied(self) -> list[Any]:
        """Return the objects already delivered to the handlers, even in the middle of a list."""
        return [obj for objects in self._indexes["namespace"].values() for obj in objects.values()]

    async def _list_or_watch(self) -> bool:
        """Make the informer's next request; after a refusal, wait for `recheck`, not a backoff.

        Returns False only if a watch has ended by itself without delivering anything.
        """
        is_list = isinstance(self._reflector.next_request(), List)
        try:
            if is_list:
                return await super()._list_or_watch()
            return await self._until_recheck(super()._list_or_watch())
        except errors.ApiError as error:
            if isinstance(error, _TRANSIENT_ERRORS):
                raise
            is_refusal = is_list or isinstance(error, errors.Forbidden)
            if not is_refusal:
                raise
            self._reflector.failed(error)
        if is_list:
            await self._handle_refused_list()
        else:
            await self._handle_refused_watch()
        return True

    async def _handle_refused_list(self) -> None:
        """Drop all objects, and wait for `recheck`."""
        # The objects are removed before the refusal is announced, because that starts the
        # readers of single namespaces, which add some of them again.
        self._set_access(is_readable=False, is_refused=self.is_refused)
        await self._apply_in_steps(Listed([], ""))  # an empty list deletes every object
        self._set_access(is_readable=False, is_refused=True)
        await self._wait_for_recheck()
        self._is_watch_refused = False

    async def _handle_refused_watch(self) -> None:
        """Delay the list that follows a refused watch until `recheck`, except the first time.

        So a user who may list but not watch gets a new list at each recheck.
        """
        if self._is_watch_refused:
            await self._wait_for_recheck()
        self._is_watch_refused = True

    async def _wait_for_recheck(self) -> None:
        never_set = asyncio.Event()
        await self._until_recheck(never_set.wait())

    async def _until_recheck(self, work: Awaitable[bool]) -> bool:
        """Return the result of `work`, or abandon it and return True when `recheck` is called."""
        try:
            async with asyncio.timeout(None) as self._recheck_interrupt:
                return await work
        except TimeoutError:
            return True
        finally:
            self._recheck_interrupt = None

    async def _listed(self, response: Listed[Any]) -> None:
        """Apply the response to a successful list request."""
        self._set_access(is_readable=self.is_readable, is_refused=False)
        await self._apply_in_steps(response)
        self._set_access(is_readable=True, is_refused=False)

    async def _apply_in_steps(self, response: Listed[Any]) -> None:
        for count, change in enumerate(self._reflector.listed(response), 1):
            self._apply(change)
            if count % APPLY_BATCH_SIZE == 0:
                await asyncio.sleep(0)

    def _set_access(self, *, is_readable: bool, is_refused: bool) -> None:
        if (is_readable, is_refused) != (self.is_readable, self.is_refused):
            self.is_readable = is_readable
            self.is_refused = is_refused
            self._on_access_change()

    def _report(self, error: errors.ApiError) -> None:
        """Log nothing: the page shows the state of the connection."""


class Feed:
    """Keeps one kind current in the model: cluster-wide, or else in the namespaces in use."""

    def __init__(
        self,
        client: ObjectsClient,
        kind: type[Any],
        model: Model,
        tasks: asyncio.TaskGroup,
        changed: Callable[[], None],
    ) -> None:
        self._client = client
        self._kind = kind
        self._model = model
        self._tasks = tasks
        self._on_change = changed
        self._wanted_namespaces: Collection[str] = ()
        self._readers: dict[str, tuple[Reader, asyncio.Task[None]]] = {}
        """The readers with their tasks, by namespace."""
        self._start(_CLUSTER_WIDE)

    @property
    def is_settled(self) -> bool:
        """Whether every list has been applied or refused."""
        return all(reader.is_readable or reader.is_refused for reader, _ in self._readers.values())

    def want(self, namespaces: Collection[str]) -> None:
        """Set the namespaces to read if the kind is not readable cluster-wide."""
        self._wanted_namespaces = namespaces
        cluster_wide, _ = self._readers[_CLUSTER_WIDE]
        is_limited = cluster_wide.is_refused and self._kind.resource.namespaced
        scopes = {_CLUSTER_WIDE, *namespaces} if is_limited else {_CLUSTER_WIDE}
        for namespace in self._readers.keys() - scopes:
            self._stop(namespace)
        for namespace in scopes - self._readers.keys():
            self._start(namespace)
        readable = (name for name, (reader, _) in self._readers.items() if reader.is_readable)
        self._model.set_readable(self._kind, readable)

    def recheck(self) -> None:
        """Check whether the user has gained or lost access."""
        for reader, _ in self._readers.values():
            reader.recheck()

    def close(self) -> None:
        """Stop reading, and remove the kind from the model."""
        for namespace in list(self._readers):
            self._stop(namespace)
        self._model.forget_kind(self._kind)
        self._on_change()

    def _start(self, namespace: str) -> None:
        reader = Reader(self._client, self._kind, namespace, self._on_access_change)
        reader.add_handler(self._apply_to_model)
        self._readers[namespace] = reader, self._tasks.create_task(reader.run())

    def _stop(self, namespace: str) -> None:
        reader, task = self._readers.pop(namespace)
        task.cancel()
        for obj in reader.applied():
            self._apply_to_model(obj, None)

    def _apply_to_model(self, old: Any, new: Any) -> None:
        """`old` is None for a new object, `new` for a deleted one."""
        if self._model.apply(old, new):
            self._on_change()

    def _on_access_change(self) -> None:
        self.want(self._wanted_namespaces)
        self._on_change()
