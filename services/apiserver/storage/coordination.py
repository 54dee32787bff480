"""What workers do together, so that clients see one API server."""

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


class Worker:
    """The only worker of an API server."""

    number = 1

    def __init__(self, caches: Caches) -> None:
        self.own_metrics: Callable[[], bytes] = bytes
        self._caches = caches

    async def others_started(self) -> None:
        """Wait until the workers that this one supervises are serving."""

    async def stop_others(self) -> None:
        """Make those workers drain, and wait until they have exited."""

    async def committed(self, group: str, revision: int) -> None:
        """After a write that configures the API server, wait until all workers have it."""
        if group == ADMISSION_GROUP:
            await self._reach(revision)

    async def send_bookmarks(self, revision: int) -> None:
        """Send a bookmark on the watches of all workers. This one has reached the revision."""
        self._caches.send_bookmarks()

    async def metrics(self) -> bytes:
        """Return the metrics of all workers."""
        return self.own_metrics()

    async def _reach(self, revision: int) -> None:
        with suppress(Timeout):  # this worker has lost the store, and will catch up later
            await self._caches.reached(revision)


class CoordinatedWorker(Worker):
    """One of several workers: its questions to all of them, and its own answers."""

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
