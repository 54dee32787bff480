"""The eviction manager: evicts pods one at a time under memory, disk or PID pressure.

Source: Kubernetes, pkg/kubelet/eviction/eviction_manager.go.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final

from pybernetes.api.core_v1 import Node
from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.client.events import EventRecorder
from pybernetes.component.clock import Clock
from pybernetes.component.logs import get_logger
from pybernetes.machinery.pod_resources import amounts

from ..config import Config
from ..core.node.report import capacity_of
from ..core.node.settings import Settings
from ..core.pods.admission import Host, is_terminal
from ..core.pods.plan import PodFailure
from ..core.resources import eviction, pressure
from ..core.resources.eviction import Eviction
from ..core.resources.pressure import Availability, Pressure
from ..pods.worker import PodWorker
from .image_garbage import ImageGarbage
from .machine import measure
from .statistics import Statistics

LOOK_S: Final = 2.0
"""Interval between node checks, which take 0.5 ms each.

The kubelet's cost more and run every 10 s, but programs can fill memory faster than that.
"""
STUCK_S: Final = 10.0
"""Interval between reclaim attempts when no pod is left to evict."""
FILES_S: Final = 10.0
"""Interval between checks of ephemeral storage limits."""
ENDING_S: Final = 30.0
"""How long to wait for an evicted pod before evicting another. Source: podCleanupTimeout."""

log = get_logger("evictions")


class Evictions:
    """Monitors node pressure, reports the conditions, and evicts pods when necessary."""

    def __init__(
        self,
        config: Config,
        settings: Settings,
        statistics: Statistics,
        images: ImageGarbage,
        workers: Callable[[], Iterable[PodWorker]],
        recorder: EventRecorder,
        clock: Clock,
    ) -> None:
        self._node = Node(metadata=ObjectMeta(name=config.node_name, uid=config.node_name))
        self._is_pretended = config.runtime == "fake"
        self._settings = settings
        self._thresholds = settings.thresholds()
        self._statistics = statistics
        self._images = images
        self._workers = workers
        self._recorder = recorder
        self._clock = clock
        self._allocatable = amounts(capacity_of(measure(config.data_dir), settings).allocatable)
        self._pressure = Pressure()
        self._files_at_s = 0.0
        self._reclaim_at_s = 0.0
        self._evicted: Sequence[PodWorker] = ()
        self._evicted_until_s = 0.0
        self.counts: Counter[str] = Counter()
        """Evictions, by signal."""
        self.on_change: Callable[[], None] = lambda: None
        """Called when the node's pressure conditions change."""

    def host(self, *, keeps_strict_groups: bool = True) -> Host:
        """Return the node state for pod admission."""
        return Host(
            allocatable=self._allocatable,
            pressures=self.pressures,
            sysctls=self._settings.allowed_unsafe_sysctls,
            keeps_strict_groups=keeps_strict_groups,
        )

    @property
    def pressures(self) -> frozenset[str]:
        """The pressure conditions that are true, such as `MemoryPressure`."""
        return self._pressure.conditions

    async def run(self) -> None:
        """Check periodically, and again right after an eviction. No-op for the fake runtime."""
        if self._is_pretended:
            return
        while True:
            try:
                going = await self._relieve()
            except Exception:  # boundary: a runtime outage must not stop the agent
                log.exception("eviction check failed")
                going = ()
            if going:
                await self._until_ended(going)
            else:
                await asyncio.sleep(LOOK_S)

    async def _relieve(self) -> Sequence[PodWorker]:
        """Run one eviction cycle; return the workers of the pods being evicted."""
        left = await self._look()
        ending = [each for each in self._evicted if not each.over.is_set()]
        if ending and self._clock.monotonic_s() < self._evicted_until_s:
            return ending
        await self._images.tidy_now_and_then()
        workers = {each.pod.metadata.uid: each for each in self._workers() if _runs(each)}
        going = await self._over_limits(workers) or await self._under_pressure(left, workers)
        for each in going:
            self._evict(workers[each.pod.metadata.uid], each)
        self._evicted = [workers[each.pod.metadata.uid] for each in going]
        self._evicted_until_s = self._clock.monotonic_s() + ENDING_S
        return self._evicted

    async def _look(self) -> Mapping[str, Availability]:
        """Update the pressure state, and call `on_change` if the conditions changed."""
        left = pressure.observe(await self._statistics.node())
        before, now_s = self._pressure, self._clock.monotonic_s()
        transition_s = self._settings.eviction_pressure_transition_period
        self._pressure = pressure.evaluate(before, self._thresholds, left, now_s, transition_s)
        if self._pressure.conditions != before.conditions:
            log.warning("node pressure changed", under=" ".join(sorted(self._pressure.conditions)))
            self.on_change()
        return left

    async def _over_limits(self, workers: Mapping[str, PodWorker]) -> Sequence[Eviction]:
        """Return evictions for exceeded storage limits; only pods with limits are measured."""
        now_s = self._clock.monotonic_s()
        if now_s < self._files_at_s:
            return ()
        self._files_at_s = now_s + FILES_S
        pods = [each.pod for each in workers.values() if eviction.limits_storage(each.pod)]
        if not pods:
            return ()
        stats = {each.pod_ref.uid: each for each in await self._statistics.pods(pods)}
        own_disk = self._statistics.has_image_disk
        found = (
            eviction.for_limits(pod, seen, has_image_fs=own_disk)
            for pod in pods
            if (seen := stats.get(pod.metadata.uid)) is not None
        )
        return [each for each in found if each is not None]

    async def _under_pressure(
        self, left: Mapping[str, Availability], workers: Mapping[str, PodWorker]
    ) -> Sequence[Eviction]:
        """Return the eviction that node pressure requires, if any."""
        due = self._pressure.due
        if not due or self._clock.monotonic_s() < self._reclaim_at_s:
            return ()
        resource = eviction.RESOURCES.get(due[0].signal, eviction.STORAGE)
        text = f"Attempting to reclaim {resource}"
        self._recorder.event(self._node, "Warning", "EvictionThresholdMet", text)
        if resource in (eviction.STORAGE, eviction.INODES):
            await self._images.remove_unused()
            left = pressure.observe(await self._statistics.node())
            if pressure.is_relieved(self._thresholds, left):
                return ()
        pods = [each.pod for each in workers.values()]
        stats = {each.pod_ref.uid: each for each in await self._statistics.pods(pods)}
        grace_s = self._settings.eviction_max_pod_grace_period
        own_disk = self._statistics.has_image_disk
        found = eviction.for_pressure(due, left, pods, stats, grace_s, has_image_fs=own_disk)
        if found is None:
            log.warning("no pod can be evicted", resource=resource)
            self._reclaim_at_s = self._clock.monotonic_s() + STUCK_S
            return ()
        return (found,)

    def _evict(self, worker: PodWorker, why: Eviction) -> None:
        meta = why.pod.metadata
        log.warning("pod evicted", pod=meta.name, namespace=meta.namespace, why=why.message)
        self._recorder.event(why.pod, "Warning", eviction.REASON, why.message)
        self.counts[why.signal] += 1
        worker.fail(PodFailure(eviction.REASON, why.message, why.grace_s, why.is_disruption))

    async def _until_ended(self, workers: Iterable[PodWorker]) -> None:
        """Wait until the pods have terminated, or until the next check is due."""
        with suppress(TimeoutError):
            async with asyncio.timeout(LOOK_S):
                for each in workers:
                    await each.over.wait()


def _runs(worker: PodWorker) -> bool:
    """Return whether a pod may still be using resources."""
    return not (is_terminal(worker.pod) or worker.refusal)
