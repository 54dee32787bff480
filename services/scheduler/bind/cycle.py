"""The binding cycle: prepares a pod's volumes and devices, then binds it to its node."""

import asyncio

from ..core.cluster import Cluster
from ..core.framework import PodInfo, Profile
from ..core.volumes import Plan
from ..report.events import Reporter
from .pods import DEVICES_FAILED, Binder, Outcome
from .volumes import VolumeBinder


class BindingCycle:
    """Binds pods for which the scheduling loop has chosen a node.

    `slots` limit the concurrent bindings. The caller acquires a slot before `run`, and releases it
    afterwards. In between, a pod gives its slot up while it waits for volumes or devices, which can
    take minutes. If that wait raises or is cancelled, the slot is not acquired again. That is safe,
    because the scheduling loop then ends too, and its next run creates new slots.
    """

    def __init__(
        self, cluster: Cluster, pod_binder: Binder, volume_binder: VolumeBinder, reporter: Reporter
    ) -> None:
        self.volume_binder = volume_binder
        self.device_binder = pod_binder.device_binder
        self._pod_binder = pod_binder
        self._cluster = cluster
        self._reporter = reporter

    async def run(
        self, pod: PodInfo, plan: Plan, profile: Profile, slots: asyncio.Semaphore
    ) -> tuple[Outcome, str]:
        """Bind an assumed pod to its node; return the outcome and any error message.

        Kubernetes: `bindingCycle`, `RunPreBindPlugins`.
        """
        volume_error = await self._bind_volumes(pod, plan, profile, slots)
        # Wait for pending status patches, so that no old failure is written after the binding.
        await self._reporter.flush(pod.uid)
        if volume_error is not None:
            return Outcome.FAILED, volume_error

        device_error = await self._bind_devices_with_conditions(pod, plan.node, profile, slots)
        if device_error is not None:
            return Outcome.FAILED, device_error

        is_dra_enabled = profile.devices is not None
        outcome, message = await self._pod_binder.bind(
            pod.pod, plan.node, binds_devices=is_dra_enabled
        )
        if outcome is Outcome.FAILED and is_dra_enabled:
            await self.device_binder.unreserve(pod.pod)
        return outcome, message

    def is_waiting(self, uid: str) -> bool:
        """Whether a pod is waiting for a provisioner or a device driver."""
        return self.volume_binder.is_waiting(uid) or self.device_binder.is_waiting(uid)

    def wake_pod(self, uid: str) -> None:
        """Wake a waiting pod, so that its binding fails at once if it is no longer assumed."""
        self.volume_binder.wake_pod(uid)
        self.device_binder.wake_pod(uid)

    async def _bind_volumes(
        self, pod: PodInfo, plan: Plan, profile: Profile, slots: asyncio.Semaphore
    ) -> str | None:
        """Bind the plan's PVCs and wait for them; return an error message if that fails."""
        if plan.is_empty or profile.volumes is None:
            return None
        slots.release()
        try:
            if profile.nominates_waiting_pods:
                await self._reporter.nominate(pod.pod, plan.node)
            error = await self.volume_binder.bind(
                pod.uid, plan, profile.volumes.bind_timeout_seconds
            )
        finally:
            # Whatever the outcome, the cache stops assuming the plan's volume bindings.
            self._cluster.volumes.forget(plan)
        await slots.acquire()
        return error

    async def _bind_devices_with_conditions(
        self, pod: PodInfo, node: str, profile: Profile, slots: asyncio.Semaphore
    ) -> str | None:
        """If a pod's devices have binding conditions, bind the devices and wait until they are met.

        Return an error message if that fails.
        """
        if profile.devices is None or not self._cluster.devices.has_binding_conditions(pod):
            return None
        self._reporter.binding_conditions_pending(pod.pod, node)
        slots.release()
        if profile.nominates_waiting_pods:
            await self._reporter.nominate(pod.pod, node)
        error = await self.device_binder.bind_and_wait(
            pod.pod, node, profile.devices.binding_timeout_s
        )
        await slots.acquire()
        return DEVICES_FAILED + error if error else None
