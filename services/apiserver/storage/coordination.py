"""Coordinates the worker processes of one API server, so that clients see a single server.

Each worker has its own watch caches and metrics. Where that would show, a worker sends a *question*
to all of them, through `workers/`, and waits for their answers:

- `reach REVISION`: wait until your caches have this revision.
- `bookmark REVISION`: do the same, and then send a bookmark on every watch.
- `metrics`: return your Prometheus metrics.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from pybernetes.formats.prometheus import merged, with_worker_label
from pybernetes.machinery.errors import Timeout

from .cache import Caches

ADMISSION_GROUP: Final = "admissionregistration.k8s.io"
CONFIGURING_GROUPS: Final = frozenset(
    {ADMISSION_GROUP, "apiextensions.k8s.io", "apiregistration.k8s.io", "rbac.authorization.k8s.io"}
)
"""Groups that configure the API server: a write returns once every worker has seen it."""

Answer = Callable[[bytes], Awaitable[bytes]]
"""Takes a question, and returns its answer."""


class Worker:
    """A worker that is the only one, and so has nothing to coordinate. Also the base class."""

    number = 1

    def __init__(self, caches: Caches) -> None:
        self.own_metrics: Callable[[], bytes] = bytes
        """Renders this worker's metrics. The placeholder returns b"" until startup replaces it."""
        self._caches = caches

    async def others_started(self) -> None:
        """Wait until the workers that this one supervises are serving."""

    async def stop_others(self) -> None:
        """Make the supervised workers drain, and wait until they have exited."""

    async def committed(self, group: str, revision: int) -> None:
        """After a write that configures the API server, wait until all workers have it.

        A single worker waits only for admission configuration. Several workers wait for all of
        CONFIGURING_GROUPS.
        """
        if group == ADMISSION_GROUP:
            await self._reach(revision)

    async def send_bookmarks(self, revision: int) -> None:
        """Send a bookmark on the watches of all workers.

        This worker's own caches must have reached `revision` already.
        """
        self._caches.send_bookmarks()

    async def metrics(self) -> bytes:
        """Return the metrics of all workers."""
        return self.own_metrics()

    async def _reach(self, revision: int) -> None:
        with suppress(Timeout):  # this worker has lost the store, and will catch up later
            await self._caches.require_revision(revision)


class CoordinatedWorker(Worker):
    """A worker among several. It asks all of them, and answers their questions."""

    def __init__(self, caches: Caches, number: int, ask_all: Answer) -> None:
        """`ask_all` returns the concatenated answers of all serving workers, this one included."""
        super().__init__(caches)
        self.number = number
        self._ask_all = ask_all

    async def committed(self, group: str, revision: int) -> None:
        if group in CONFIGURING_GROUPS:
            await self._ask_all(b"reach %d" % revision)

    async def send_bookmarks(self, revision: int) -> None:
        await self._ask_all(b"bookmark %d" % revision)

    async def metrics(self) -> bytes:
        return merged(await self._ask_all(b"metrics"))

    async def answer(self, question: bytes) -> bytes:
        """Return this worker's answer."""
        verb, _, revision = question.partition(b" ")
        if verb == b"metrics":
            return with_worker_label(self.own_metrics(), self.number)
        await self._reach(int(revision))
        if verb == b"bookmark":
            self._caches.send_bookmarks()
        return b""
