"""Sends a pod's Binding to the API server, and determines whether it took effect."""

import asyncio
import random
from enum import Enum

from pybernetes.api.core_v1 import Pod
from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json
from pybernetes.primitives.backoff import delay_s

from ..extenders import Extenders
from .devices import DeviceBinder

BIND_TIMEOUT_S = 30.0
"""How long a Binding is retried while the API server is unavailable; then the pod is requeued."""

RETRY_INITIAL_S = 0.05
RETRY_MAX_S = 1.0

DEVICES_FAILED = 'running PreBind plugin "DynamicResources": '


class Outcome(Enum):
    """The result of a binding attempt."""

    BOUND = "the pod is on the node"
    SETTLED_ELSEWHERE = "the pod is gone, or on another node"
    FAILED = "the pod has no node, or we could not find out"


class Binder:
    """Binds pods. Retries are safe: the API server accepts only the first Binding for a uid."""

    def __init__(
        self,
        client: ObjectsClient,
        device_binder: DeviceBinder,
        extenders: Extenders,
        rng: random.Random,
    ) -> None:
        self._client = client
        self._extenders = extenders
        self.device_binder = device_binder
        self._rng = rng

    async def bind(self, pod: Pod, node: str, *, binds_devices: bool = True) -> tuple[Outcome, str]:
        """Bind a pod; return the outcome, and the message on failure.

        With `binds_devices`, the pod's devices are bound first. Then a scheduler extender may bind
        the pod; if none does, a Binding is created.

        Kubernetes: `Scheduler.bind`, `RunBindPlugins`.
        """
        deadline_s = _now_s() + BIND_TIMEOUT_S
        attempt = 0
        while True:
            error_prefix = DEVICES_FAILED  # names the step that is running, for its error message
            try:
                if binds_devices:
                    await self.device_binder.bind(pod, node)
                error_prefix = ""
                if not await self._extenders.bind(pod, node):
                    error_prefix = 'running Bind plugin "DefaultBinder": '
                    await self._create_binding(pod, node)
            except (errors.Unavailable, errors.Timeout) as error:
                wait_s = delay_s(
                    attempt, initial_s=RETRY_INITIAL_S, max_s=RETRY_MAX_S, rng=self._rng
                )
                if _now_s() + wait_s > deadline_s:
                    return Outcome.FAILED, error_prefix + error.message
            except errors.ApiError as error:  # an earlier attempt may have succeeded
                return await self._read_outcome(pod, node), error_prefix + error.message
            else:
                return Outcome.BOUND, ""
            attempt += 1
            await asyncio.sleep(wait_s)

    async def _create_binding(self, pod: Pod, node: str) -> None:
        """Create the pod's Binding. Kubernetes: `DefaultBinder.Bind`."""
        meta = pod.metadata
        binding: Json = {
            "apiVersion": "v1",
            "kind": "Binding",
            "metadata": {"name": meta.name, "namespace": meta.namespace, "uid": meta.uid},
            "target": {"apiVersion": "v1", "kind": "Node", "name": node},
        }
        await self._client.create(
            Pod, binding, meta.namespace, subresource="binding", name=meta.name
        )

    async def _read_outcome(self, pod: Pod, node: str) -> Outcome:
        """Read the pod, to learn whether it is bound although a request failed."""
        try:
            live_pod = await self._client.get(Pod, pod.metadata.name, pod.metadata.namespace)
        except errors.NotFound:
            return Outcome.SETTLED_ELSEWHERE
        except errors.ApiError:
            return Outcome.FAILED
        if live_pod.metadata.uid != pod.metadata.uid:
            return Outcome.SETTLED_ELSEWHERE
        if not live_pod.spec.node_name:
            return Outcome.FAILED
        return Outcome.BOUND if live_pod.spec.node_name == node else Outcome.SETTLED_ELSEWHERE


def _now_s() -> float:
    return asyncio.get_running_loop().time()
