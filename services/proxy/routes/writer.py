"""Performs the route controller's API writes one at a time, and retries those that fail."""

from collections.abc import Awaitable, Callable, Iterator

from pybernetes.client.kinds import Kind
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.workqueue import WorkQueue
from pybernetes.contracts.ingress_ports import CONTROLLER_NAME
from pybernetes.logs import get_logger
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json

from .lookups import Key

Write = Callable[[], Awaitable[None]]
"""Compares a cached object with its current desired state, and writes any difference."""

RETRY_MAX_S = 10.0

log = get_logger("routes")


class Writer:
    """A queue with at most one write for each object."""

    name = "route writes"

    def __init__(self, client: ObjectsClient) -> None:
        self.client = client.with_options(field_manager=CONTROLLER_NAME)
        self._queue: WorkQueue[Key] = WorkQueue(
            retry_max_s=RETRY_MAX_S, moved=client.progress.moved
        )
        self._writes: dict[Key, Write] = {}
        client.progress.add(self)

    def left(self) -> Iterator[str]:
        """Yield the names of the objects with pending writes."""
        return (f"{kind} {namespace}/{name}" for kind, namespace, name in self._queue.left())

    def add(self, key: Key, write: Write) -> None:
        """Queue a write, replacing any pending one for the same object."""
        self._writes[key] = write
        self._queue.add(key)

    async def run(self) -> None:
        """Write until cancelled."""
        while True:
            key = await self._queue.get()
            write = self._writes.pop(key)
            try:
                await write()
                self._queue.forget(key)  # resets the key's backoff
            except errors.ApiError as error:
                is_race = isinstance(
                    error, errors.Conflict | errors.NotFound | errors.AlreadyExists
                )
                is_new_error = str(self._queue.failure(key)) != str(error)
                if is_new_error and not is_race:
                    log.warning("write failed, will retry", object=" ".join(key), error=str(error))
                if key not in self._writes:  # otherwise a newer write has replaced this one
                    self._writes[key] = write
                    self._queue.retry(key, error)
            finally:
                self._queue.done(key)

    async def patch_status(self, obj: Kind, status: Json) -> None:
        """Merge into the status of an object, unless it has changed since it was read."""
        if status:
            meta = obj.metadata
            patch = {"metadata": {"resourceVersion": meta.resource_version}, "status": status}
            await self.client.patch_raw(
                obj.resource, meta.name, patch, meta.namespace, subresource="status"
            )
