"""Reports scheduling results as Events and in the pod's PodScheduled condition."""

import asyncio

from pybernetes.api.core_v1 import Pod
from pybernetes.client.events import EventRecorder
from pybernetes.client.objects import ObjectsClient, PatchType
from pybernetes.component.clock import Clock
from pybernetes.logs import get_logger
from pybernetes.machinery import errors, timestamps
from pybernetes.machinery.resource import Json

NOTE_MAX = 1024
"""The maximum length of an Event's message."""

log = get_logger("scheduler")


class Reporter:
    """Reports each scheduling result. A slow report delays only the binding of its own pod."""

    def __init__(self, client: ObjectsClient, recorder: EventRecorder, clock: Clock) -> None:
        self._client = client
        self._recorder = recorder
        self._clock = clock
        self._patches_in_flight: dict[str, set[asyncio.Event]] = {}
        """By pod UID, a signal for each status patch in flight. It is set when the request ends."""

    async def flush(self, uid: str) -> None:
        """Wait for a pod's status patches, so that no old failure is written after its binding."""
        while uid in self._patches_in_flight:
            patch_done = next(iter(self._patches_in_flight[uid]))
            await patch_done.wait()

    def scheduled(self, pod: Pod, node: str) -> None:
        """Record the Scheduled Event."""
        name = f"{pod.metadata.namespace}/{pod.metadata.name}"
        log.info("pod bound", pod=name, node=node)
        self._record_event(pod, "Normal", "Scheduled", f"Successfully assigned {name} to {node}")

    def binding_conditions_pending(self, pod: Pod, node: str) -> None:
        """Record that a pod waits for its devices' binding conditions."""
        text = f"waiting for binding conditions for device on node {node}"
        self._record_event(pod, "Normal", "BindingConditionsPending", text)

    async def failed(
        self,
        pod: Pod,
        reason: str,
        message: str,
        *,
        nominated: str = "",
        may_be_nominated: bool = False,
    ) -> None:
        """Record FailedScheduling, and set the PodScheduled condition with `reason`.

        `nominated` is the new nominatedNodeName: empty clears it. `may_be_nominated` means that
        the field may have been written since `pod` was read.

        Kubernetes: `handleSchedulingFailure`, `updatePod`.
        """
        name = f"{pod.metadata.namespace}/{pod.metadata.name}"
        log.info("pod not bound", pod=name, reason=reason, message=message)
        note = message if len(message) <= NOTE_MAX else f"{message[: NOTE_MAX - 4]} ..."
        self._record_event(pod, "Warning", "FailedScheduling", note)
        status = self._unscheduled_patch(pod, reason, message)
        if may_be_nominated or nominated != pod.status.nominated_node_name:
            status["nominatedNodeName"] = nominated or None
        if status:
            await self._patch_status(pod, status)

    async def nominate(self, pod: Pod, node: str) -> None:
        """Set a pod's nominatedNodeName, after the reports of its earlier attempts."""
        await self.flush(pod.metadata.uid)
        await self._patch_status(pod, {"nominatedNodeName": node})

    async def _patch_status(self, pod: Pod, status: Json) -> None:
        name = f"{pod.metadata.namespace}/{pod.metadata.name}"
        uid = pod.metadata.uid
        done = asyncio.Event()
        # The UID keeps the patch from applying to a new pod of the same name.
        patch = {"metadata": {"uid": uid}, "status": status}
        self._patches_in_flight.setdefault(uid, set()).add(done)
        try:
            await self._client.patch(
                Pod,
                pod.metadata.name,
                patch,
                pod.metadata.namespace,
                patch_type=PatchType.STRATEGIC,
                subresource="status",
            )
        except errors.NotFound, errors.Conflict:
            log.debug("pod changed before its condition was set", pod=name)
        except errors.ApiError as error:  # the next failed attempt sets it again
            log.warning("condition not set", pod=name, message=error.message)
        finally:
            done.set()
            self._patches_in_flight[uid].remove(done)
            if not self._patches_in_flight[uid]:
                del self._patches_in_flight[uid]

    def _record_event(self, pod: Pod, type_: str, reason: str, message: str) -> None:
        self._recorder.event(pod, type_, reason, message, component=pod.spec.scheduler_name)

    def _unscheduled_patch(self, pod: Pod, reason: str, message: str) -> Json:
        """Return the status patch that sets PodScheduled to False; empty if nothing changes."""
        now = self._clock.now()
        since = now
        for condition in pod.status.conditions:
            if condition.type == "PodScheduled" and condition.status == "False":
                current = condition.reason, condition.message, condition.observed_generation
                if current == (reason, message, pod.metadata.generation):
                    return {}
                since = condition.last_transition_time or now
        updated = {
            "type": "PodScheduled",
            "status": "False",
            "observedGeneration": pod.metadata.generation,
            "reason": reason,
            "message": message,
            "lastTransitionTime": timestamps.format(since),
        }
        return {"conditions": [updated]}
