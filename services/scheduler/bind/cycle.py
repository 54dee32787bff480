"""The binding cycle: prepares a pod's volumes and devices, then binds it to its node.

Meanwhile the pod is "assumed": the scheduler's cache already counts it on that node. A `Plan` names
the node, and the PVCs to bind or provision there. In a `Profile`, `volumes` and `devices` are None
if the respective plugin is disabled.
"""

import asyncio

from ..core.cluster import Cluster
from ..core.framework import PodInfo, Profile
from ..core.volumes import Plan
from ..report.events import Reporter
from .pods import DEVICES_FAILED, Binder, Outcome
from .volumes import VolumeBinder


class BindingCycle:
    """Binds pods for which the scheduling loop has chosen a node.

    The caller holds one of the `slots`, which limit concurrent bindings. That slot is released
    while a pod waits for volumes or devices, which can take minutes. For these two steps,
    `Outcome.BOUND` means that the cycle may continue.
    """

    def __init__(
        self, cluster: Cluster, pods: Binder, volumes: VolumeBinder, reporter: Reporter
    ) -> None:
        self.volumes = volumes
        self.devices = pods.devices
        self._pods = pods
        self._cluster = cluster
        self._reporter = reporter

    async def run(
        self, pod: PodInfo, plan: Plan, profile: Profile, slots: asyncio.Semaphore
    ) -> tuple[Outcome, str]:
        """Bind an assumed pod to its node; return the outcome and any error message.

        Kubernetes: `bindingCycle`, `RunPreBindPlugins`.
        """
        outcome, message = await self._bind_volumes(pod, plan, profile, slots)
        # Wait for pending status patches, so that no old failure is written after the binding.
        await self._reporter.flush(pod.uid)
        if outcome is Outcome.BOUND:
            outcome, message = await self._bind_devices(pod, plan.node, profile, slots)
        if outcome is Outcome.BOUND:
            has_devices = profile.devices is not None
            outcome, message = await self._pods.bind(pod.pod, plan.node, has_devices=has_devices)
            if outcome is Outcome.FAILED and has_devices:
                await self.devices.unreserve(pod.pod)
        return outcome, message

    def is_waiting(self, uid: str) -> bool:
        """Whether a pod is waiting for a provisioner or a device driver."""
        return self.volumes.is_waiting(uid) or self.devices.is_waiting(uid)

    def stop_waiting(self, uid: str) -> None:
        """End the wait of a pod that is no longer assumed."""
        self.volumes.stop_waiting(uid)
        self.devices.wake(uid)

    async def _bind_volumes(
        self, pod: PodInfo, plan: Plan, profile: Profile, slots: asyncio.Semaphore
    ) -> tuple[Outcome, str]:
        if not plan or profile.volumes is None:  # a plan without PVCs is false
            return Outcome.BOUND, ""
        slots.release()
        try:
            if profile.nominates_waiting:  # show the chosen node in status.nominatedNodeName
                await self._reporter.nominate(pod.pod, plan.node)
            result = await self.volumes.bind(pod.uid, plan, profile.volumes.bind_timeout_seconds)
        finally:
            # Whatever the outcome, the cache stops assuming the plan's volume bindings.
            self._cluster.volumes.forget(plan)
        await slots.acquire()
        return result

    async def _bind_devices(
        self, pod: PodInfo, node: str, profile: Profile, slots: asyncio.Semaphore
    ) -> tuple[Outcome, str]:
        if profile.devices is None or not self._cluster.devices.has_binding_conditions(pod):
            return Outcome.BOUND, ""
        self._reporter.binding_conditions_pending(pod.pod, node)
        slots.release()
        if profile.nominates_waiting:
            await self._reporter.nominate(pod.pod, node)
        error = await self.devices.bind_and_wait(pod.pod, node, profile.devices.binding_timeout_s)
        await slots.acquire()
        return (Outcome.FAILED, DEVICES_FAILED + error) if error else (Outcome.BOUND, "")
