"""Freezes a node's PVs while `pybernetes save` reads them, as if the power were cut.

A freeze holds back whatever would start a process in a pod with a PVC, or remove a PV; it waits
for such work in progress; it stops the processes of those pods; and at its end it confirms that
none has run. They are recorded in a file first, so that the next agent continues them if this one
is killed.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Final, TypeVar

import msgspec

from pybernetes.api.core_v1 import Pod
from pybernetes.linux.files import replace_file
from pybernetes.machinery.errors import Internal, Unavailable
from pybernetes.uninterrupted import in_thread

from ..host import processes
from ..runtime.protocol import ContainerRuntime

RECORD: Final = "frozen.json"
BUSY_S: Final = 30.0
"""How long a freeze waits for a container that is starting, which includes its image pull."""

T = TypeVar("T")


class Freezer:
    """The freezes of one node, one at a time."""

    def __init__(self, runtime: ContainerRuntime, data_dir: Path = Path()) -> None:
        self.pods: Callable[[], Iterable[Pod]] = tuple
        """Yields the node's pods."""
        self._runtime = runtime
        self._record = data_dir / RECORD
        self._lock = asyncio.Lock()
        """Held during a freeze."""
        self._freezes = 0
        self._busy: Counter[str] = Counter()
        self._has_left = asyncio.Event()

    @asynccontextmanager
    async def changing(self, uid: str = "") -> AsyncIterator[None]:
        """Keep freezes away from a block that starts a process in a pod, or else removes a PV."""
        await self._thawed(uid)
        self._busy[uid] += 1
        try:
            yield
        finally:
            self._busy -= Counter((uid,))
            self._has_left.set()

    async def undisturbed(self, uid: str, probe: Callable[[], Awaitable[T]]) -> T:
        """Return the result of a probe during which its pod was not frozen."""
        while True:
            await self._thawed(uid)
            before = self._freezes
            result = await probe()
            if before == self._freezes or uid not in self._affected():
                return result

    @asynccontextmanager
    async def frozen(self) -> AsyncIterator[int]:
        """Freeze the PVs for a block; yield the number of stopped containers. Raises ApiError."""
        async with self._lock:
            self._freezes += 1
            await self._wait_idle()
            uids = self._affected()
            observed = [await self._runtime.inspect(uid) for uid in uids]
            is_real = self._runtime.name != "fake"
            pids = [run.pid for each in observed for run in each.running() if is_real]
            if not all(pids):
                raise Internal("cannot pause containers: the runtime does not report their PIDs")
            try:
                threads = await in_thread(self._stop, pids, uids) if pids else {}
                yield len(pids)
                await in_thread(processes.confirm, threads)
            except OSError as error:
                raise Internal(f"cannot pause containers: {error}") from error
            finally:
                self.thaw()

    def thaw(self) -> None:
        """Continue the processes that this agent or an earlier one has stopped."""
        with suppress(FileNotFoundError, msgspec.DecodeError):  # damaged by a power loss
            processes.resume(msgspec.json.decode(self._record.read_bytes(), type=processes.Stopped))
            self._record.unlink()

    def _stop(self, pids: Collection[int], uids: Collection[str]) -> processes.Threads:
        return processes.stop(pids, self._save, self._runtime.exec_pids(uids))

    def _save(self, stopped: processes.Stopped) -> None:
        replace_file(self._record, msgspec.json.encode(stopped), fsync=False)

    async def _thawed(self, uid: str) -> None:
        while self._lock.locked() and (not uid or uid in self._affected()):
            async with self._lock:
                pass

    async def _wait_idle(self) -> None:
        busy = ""
        try:
            async with asyncio.timeout(BUSY_S):
                while busy := self._first_busy():
                    self._has_left.clear()
                    await self._has_left.wait()
        except TimeoutError:
            raise Unavailable(f"{busy} after {BUSY_S:g} s; try again later") from None

    def _first_busy(self) -> str:
        names = {uid: f"the pod {name} is still starting" for uid, name in self._affected().items()}
        names[""] = "a PV is still being removed"
        return next((names[uid] for uid in self._busy if uid in names), "")

    def _affected(self) -> dict[str, str]:
        """Return the names of the pods that have a PVC, by UID."""
        return {
            pod.metadata.uid: f"{pod.metadata.namespace}/{pod.metadata.name}"
            for pod in self.pods()
            if any(each.persistent_volume_claim or each.ephemeral for each in pod.spec.volumes)
        }
