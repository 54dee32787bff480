"""The eviction manager: evicts pods one at a time under memory, disk or PID pressure.

Each cycle updates the node's pressure conditions and removes unused images if that is due. It
evicts the pods that exceed their own storage limits. If there are none, it evicts one pod if the
node has crossed an eviction threshold. The decisions are in `core/resources/pressure.py` and
`eviction.py`.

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
from pybernetes.logs import get_logger
from pybernetes.rules.pod_resources import amounts
from pybernetes.tasks import until_tick_s

from ..boundaries import contain_errors
from ..config import Config
from ..core.node.settings import Settings
from ..core.pods.admission import Host, is_terminal
from ..core.pods.plan import PodFailure
from ..core.resources import eviction, pressure
from ..core.resources.eviction import Eviction
from ..core.resources.pressure import Availability, Pressure
from ..host.machine import allocatable_of
from ..pods.worker import PodWorker
from .image_gc import ImageGarbageCollector
from .statistics import Statistics

CHECK_INTERVAL_S: Final = 2.0
"""Interval between node checks, which take 0.5 ms each.

The kubelet's checks cost more and run every 10 s, but programs can fill memory faster than that.
"""
RECLAIM_RETRY_S: Final = 10.0
"""Interval between reclaim attempts when no pod is left to evict."""
STORAGE_INTERVAL_S: Final = 10.0
"""Interval between checks of ephemeral storage limits."""
CLEANUP_TIMEOUT_S: Final = 30.0
"""How long to wait for an evicted pod before evicting another. Source: podCleanupTimeout."""

log = get_logger("evictions")


class Evictions:
    """Monitors node pressure, reports the conditions, and evicts pods when necessary."""

    def __init__(
        self,
        config: Config,
        settings: Settings,
        statistics: Statistics,
        images: ImageGarbageCollector,
        workers: Callable[[], Iterable[PodWorker]],
        recorder: EventRecorder,
        clock: Clock,
    ) -> None:
        self.node_ref = Node(metadata=ObjectMeta(name=config.node_name, uid=config.node_name))
        self._release = config.release
        self._is_fake = config.runtime == "fake"
        self._settings = settings
        self._thresholds = settings.thresholds()
        self._statistics = statistics
        self._images = images
        self._workers = workers
        self._recorder = recorder
        self._clock = clock
        self._allocatable = amounts(allocatable_of(config, settings))
        self._pressure = Pressure()
        self._storage_check_at_s = 0.0
        self._reclaim_at_s = 0.0
        self._evicted_workers: Sequence[PodWorker] = ()
        self._cleanup_deadline_s = 0.0
        """Until this time, further evictions wait for the evicted pods to terminate."""
        self.counts: Counter[str] = Counter()
        """Evictions, by signal."""
        self.on_change: Callable[[], None] = lambda: None
        """Called when the node's pressure conditions change."""

    def host(self, *, supports_strict_groups: bool = True) -> Host:
        """Return the node state for pod admission."""
        return Host(
            allocatable=self._allocatable,
            pressures=self.pressures,
            sysctls=self._settings.allowed_unsafe_sysctls,
            supports_strict_groups=supports_strict_groups,
            release=self._release,
        )

    @property
    def pressures(self) -> frozenset[str]:
        """The pressure conditions that are true, such as `MemoryPressure`."""
        return self._pressure.conditions

    async def run(self) -> None:
        """Check periodically, and again right after an eviction. No-op for the fake runtime."""
        if self._is_fake:
            return
        while True:
            evicted: Sequence[PodWorker] = ()
            with contain_errors("eviction check"):
                evicted = await self._synchronize()
            if evicted:
                await self._wait_for_termination(evicted)
            else:
                await asyncio.sleep(until_tick_s(CHECK_INTERVAL_S))

    async def _synchronize(self) -> Sequence[PodWorker]:
        """Run one eviction cycle; return the workers of the pods being evicted.

        Kubernetes: `synchronize`.
        """
        availability = await self._update_pressure()
        terminating = [worker for worker in self._evicted_workers if not worker.terminated.is_set()]
        if terminating and self._clock.monotonic_s() < self._cleanup_deadline_s:
            return terminating
        await self._images.collect_if_due()
        workers = {
            worker.pod.metadata.uid: worker for worker in self._workers() if _is_active(worker)
        }
        decisions = await self._check_storage_limits(workers)
        if not decisions:
            decisions = await self._relieve_pressure(availability, workers)
        for decision in decisions:
            self._evict(workers[decision.pod.metadata.uid], decision)
        self._evicted_workers = [workers[decision.pod.metadata.uid] for decision in decisions]
        self._cleanup_deadline_s = self._clock.monotonic_s() + CLEANUP_TIMEOUT_S
        return self._evicted_workers

    async def _update_pressure(self) -> Mapping[str, Availability]:
        """Update the pressure state, and call `on_change` if the conditions changed."""
        availability = pressure.observe(await self._statistics.node())
        before = self._pressure
        now_s = self._clock.monotonic_s()
        transition_s = self._settings.eviction_pressure_transition_period
        self._pressure = pressure.evaluate(
            before, self._thresholds, availability, now_s, transition_s
        )
        if self._pressure.conditions != before.conditions:
            log.warning("node pressure changed", under=" ".join(sorted(self._pressure.conditions)))
            self.on_change()
        return availability

    async def _check_storage_limits(self, workers: Mapping[str, PodWorker]) -> Sequence[Eviction]:
        """Return evictions for exceeded storage limits; only pods with limits are measured.

        Kubernetes: `localStorageEviction`.
        """
        now_s = self._clock.monotonic_s()
        if now_s < self._storage_check_at_s:
            return ()
        self._storage_check_at_s = now_s + STORAGE_INTERVAL_S
        pods = [
            worker.pod for worker in workers.values() if eviction.has_storage_limits(worker.pod)
        ]
        if not pods:
            return ()
        stats = {usage.pod_ref.uid: usage for usage in await self._statistics.pods(pods)}
        has_image_fs = self._statistics.has_image_disk
        decisions = (
            eviction.for_limits(pod, usage, has_image_fs=has_image_fs)
            for pod in pods
            if (usage := stats.get(pod.metadata.uid)) is not None
        )
        return [decision for decision in decisions if decision is not None]

    async def _relieve_pressure(
        self, availability: Mapping[str, Availability], workers: Mapping[str, PodWorker]
    ) -> Sequence[Eviction]:
        """Return the eviction that node pressure requires, if any.

        Under disk pressure, dead containers and unused images are removed first, which may suffice.

        Kubernetes: `reclaimNodeLevelResources`.
        """
        due = self._pressure.due
        if not due or self._clock.monotonic_s() < self._reclaim_at_s:
            return ()
        resource = eviction.RESOURCES.get(due[0].signal, eviction.STORAGE)
        text = f"Attempting to reclaim {resource}"
        self._recorder.event(self.node_ref, "Warning", "EvictionThresholdMet", text)
        if resource in (eviction.STORAGE, eviction.INODES):
            await self._remove_dead_containers()
            is_image_disk = any(threshold.signal.startswith("imagefs") for threshold in due)
            await self._images.remove_unused(is_image_disk=is_image_disk)
            availability = pressure.observe(await self._statistics.node())
            if pressure.is_relieved(self._thresholds, availability):
                return ()
        pods = [worker.pod for worker in workers.values()]
        stats = {usage.pod_ref.uid: usage for usage in await self._statistics.pods(pods)}
        grace_max_s = self._settings.eviction_max_pod_grace_period
        has_image_fs = self._statistics.has_image_disk
        decision = eviction.for_pressure(
            due, availability, pods, stats, grace_max_s, has_image_fs=has_image_fs
        )
        if decision is None:
            log.warning("no pod can be evicted", resource=resource)
            self._reclaim_at_s = self._clock.monotonic_s() + RECLAIM_RETRY_S
            return ()
        return (decision,)

    async def _remove_dead_containers(self) -> None:
        for worker in [*self._workers()]:
            if worker.observed and eviction.has_dead_containers(worker.pod, worker.observed):
                with contain_errors("container removal", pod=worker.pod.metadata.name):
                    await self._images.remove_containers(worker.pod.metadata.uid)
                worker.request_sync()

    def _evict(self, worker: PodWorker, decision: Eviction) -> None:
        """Have a pod's worker terminate it, and report that.

        Kubernetes: `evictPod`.
        """
        meta = decision.pod.metadata
        log.warning("pod evicted", pod=meta.name, namespace=meta.namespace, why=decision.message)
        self._recorder.event(
            decision.pod,
            "Warning",
            eviction.REASON,
            decision.message,
            annotations=decision.annotations,
        )
        self.counts[decision.signal] += 1
        worker.fail(
            PodFailure(
                eviction.REASON,
                decision.message,
                grace_s=decision.grace_s,
                is_disruption=decision.is_disruption,
                may_succeed=True,
            )
        )

    async def _wait_for_termination(self, workers: Iterable[PodWorker]) -> None:
        """Wait until the pods have terminated, or until the next check is due.

        Kubernetes: `waitForPodsCleanup`.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(CHECK_INTERVAL_S):
                for worker in workers:
                    await worker.terminated.wait()


def _is_active(worker: PodWorker) -> bool:
    """Return whether a pod may be using resources: it has not ended, and was not rejected."""
    return not (is_terminal(worker.pod) or worker.refusal)
