"""The store's current revision, which a consistent read must reach; concurrent reads share it."""

import asyncio

from pybernetes.machinery.errors import ApiError

from .etcd import Etcd


class ReadBarrier:
    """Asks the store for its revision, with one request at a time.

    A read cannot use a request that is already under way, whose answer may miss the latest write.
    So all reads that arrive during one request wait, and share the next request.
    """

    def __init__(self, etcd: Etcd) -> None:
        self._etcd = etcd
        self._is_requested = asyncio.Event()
        self._waiters: list[asyncio.Future[int]] = []

    async def revision(self) -> int:
        """Return a revision that includes every acknowledged write. Raises Unavailable."""
        self._etcd.check_quorum()
        future: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._waiters.append(future)
        self._is_requested.set()
        return await future

    async def fetch_revisions(self) -> None:
        """Serve the waiting reads, until cancelled."""
        while True:
            await self._is_requested.wait()
            self._is_requested.clear()
            waiters = self._waiters
            self._waiters = []
            try:
                revision = await self._etcd.current_revision()
            except ApiError as error:
                for future in waiters:
                    if not future.done():
                        future.set_exception(error)
            else:
                for future in waiters:
                    if not future.done():
                        future.set_result(revision)
