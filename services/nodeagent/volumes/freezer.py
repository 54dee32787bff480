"""Freezes a node's PersistentVolumes (PVs) while `pybernetes save` copies them.

No pod writes to them meanwhile, so the copy is as consistent as a disk after a power cut.

A freeze affects the pods that have a PVC, and has four steps:

1. It holds back work that would start a process in such a pod or remove a PV (`changing`).
2. It waits for such work that is in progress.
3. It pauses the pods' processes. They are recorded in a file first, so that the next node agent can
   resume them if this one is killed.
4. At its end, it confirms that nobody has resumed them early, and then resumes them.

`pybernetes node pause` freezes all pods by itself, but shares the first two steps.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Final

from pybernetes.api.core_v1 import Pod
from pybernetes.client.gate import Gate
from pybernetes.machinery.errors import Internal, Unavailable
from pybernetes.uninterrupted import in_thread

from ..host import processes
from ..runtime.protocol import ContainerRuntime

RECORD: Final = "frozen.json"
BUSY_S: Final = 30.0
"""How long a freeze waits for a container that is starting, which includes its image pull."""
NODE_BUSY_S: Final = 2.0
"""The same for a node's pause. A start that takes longer is pulling, and freezes with the agent."""

_PV_REMOVAL: Final = ""
"""Stands for the removal of a PV where a pod's UID is expected."""


class Freezer:
    """The freezes of one node, one at a time."""

    def __init__(self, runtime: ContainerRuntime, data_dir: Path = Path()) -> None:
        self.pods: Callable[[], Iterable[Pod]] = tuple
        """Returns the node's pods. It returns none until the agent replaces it at startup."""
        self.node_gate = Gate()
        """Closed while the whole node is paused."""
        self._runtime = runtime
        self._record = processes.Record(data_dir / RECORD)
        self._lock = asyncio.Lock()
        """Held during a freeze."""
        self._freeze_count = 0
        """The number of freezes that have begun."""
        self._node_pause_count = 0
        """The number of pauses of the whole node that have begun."""
        self._busy: Counter[str] = Counter()
        """The number of active `changing` blocks, by pod UID or `_PV_REMOVAL`."""
        self._block_finished = asyncio.Event()

    @asynccontextmanager
    async def changing(self, uid: str = _PV_REMOVAL) -> AsyncIterator[None]:
        """Wait for a freeze to end, and delay the next one until the block is done.

        The block starts a process in the pod `uid`; without a UID, it removes a PV.
        """
        await self._wait_until_thawed(uid)
        self._busy[uid] += 1
        try:
            yield
        finally:
            self._busy -= Counter((uid,))  # this also drops a count of zero
            self._block_finished.set()

    async def undisturbed[T](self, uid: str, probe: Callable[[], Awaitable[T]]) -> T:
        """Run a probe and return its result; repeat it if its pod was frozen meanwhile."""
        while True:
            await self._wait_until_thawed(uid)
            count_before = self._freeze_count
            node_pauses_before = self._node_pause_count
            result = await probe()
            was_frozen = count_before != self._freeze_count and uid in self._affected_pods()
            if not was_frozen and node_pauses_before == self._node_pause_count:
                return result

    async def pause_node(self) -> None:
        """Hold back all work until `resume_node`, and wait briefly for the work in progress."""
        self._node_pause_count += 1
        self.node_gate.set_closed(True)
        with suppress(TimeoutError):
            async with asyncio.timeout(NODE_BUSY_S):
                while self._busy:
                    self._block_finished.clear()
                    await self._block_finished.wait()

    def resume_node(self) -> None:
        """Undo `pause_node`. The probes that the pause has interrupted are repeated."""
        self.node_gate.set_closed(False)

    @asynccontextmanager
    async def frozen(self) -> AsyncIterator[int]:
        """Freeze the PVs for a block; yield the number of stopped containers. Raises ApiError."""
        async with self._lock:
            self._freeze_count += 1
            await self._wait_idle()
            uids = self._affected_pods()
            observed = [await self._runtime.inspect(uid) for uid in uids]
            is_real = self._runtime.name != "fake"  # the fake runtime has no processes
            pids = [run.pid for state in observed for run in state.running() if is_real]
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
        self._record.resume()

    def _stop(self, pids: Collection[int], uids: Collection[str]) -> processes.Threads:
        """Pause the containers' processes, and the pods' exec commands."""
        return processes.stop(pids, self._record.add, self._runtime.exec_pids(uids))

    async def _wait_until_thawed(self, uid: str) -> None:
        await self.node_gate.wait_open()
        while self._lock.locked() and (uid == _PV_REMOVAL or uid in self._affected_pods()):
            async with self._lock:  # only to wait until the freeze releases it
                pass

    async def _wait_idle(self) -> None:
        blocking_work = ""
        try:
            async with asyncio.timeout(BUSY_S):
                while blocking_work := self._describe_blocking_work():
                    self._block_finished.clear()
                    await self._block_finished.wait()
        except TimeoutError:
            raise Unavailable(f"{blocking_work} after {BUSY_S:g} s; try again later") from None

    def _describe_blocking_work(self) -> str:
        """Describe some work that a freeze must wait for; empty if there is none."""
        descriptions = {
            uid: f"the pod {name} is still starting" for uid, name in self._affected_pods().items()
        }
        descriptions[_PV_REMOVAL] = "a PV is still being removed"
        return next((descriptions[uid] for uid in self._busy if uid in descriptions), "")

    def _affected_pods(self) -> dict[str, str]:
        """Return the names of the pods that have a PVC, by UID."""
        return {
            pod.metadata.uid: f"{pod.metadata.namespace}/{pod.metadata.name}"
            for pod in self.pods()
            if any(
                volume.persistent_volume_claim or volume.ephemeral for volume in pod.spec.volumes
            )
        }
