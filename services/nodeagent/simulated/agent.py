"""The NodeAgent service of all simulated nodes: metrics, and replies to logs and exec calls.

A pod's usage and its log come from its annotations or from the user's rules.
"""

from collections.abc import AsyncIterator
from typing import Any, Final

import grpc

from pybernetes.api.core_v1 import Pod
from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery.errors import BadRequest, Unavailable
from pybernetes.rpc.node import v1_pb2 as pb
from pybernetes.rpc.node import v1_pb2_grpc as pb_grpc

from ..core.simulated.behaviour import PREFIX, behaviour_of
from ..core.simulated.usage import Loads, PodUsage
from ..servicers.node import authorize
from .nodes import Nodes
from .pods import Pods

WINDOW_S: Final = 10.0
"""The period over which a reply claims that the usage was measured."""
NANOCORES_PER_CORE: Final = 1_000_000_000

Caller = grpc.aio.ServicerContext[Any, Any]


class SimulatedAgent(pb_grpc.NodeAgentServicer):
    """Serves the NodeAgent API for all simulated nodes."""

    def __init__(self, client: ObjectsClient, nodes: Nodes, pods: Pods) -> None:
        self._nodes = nodes
        self._client = client
        self._pods = pods

    async def Usage(self, request: pb.UsageRequest, context: Caller) -> pb.UsageReply:
        """Return the configured usage of the reachable nodes and their pods."""
        authorize(context)
        tracked = self._pods.tracked
        loads = Loads(self._pods.rules, self._pods.pods_per_load)
        nodes = {name: pb.Usage() for name in request.nodes if self._nodes.is_reachable(name)}
        if request.nodes and not nodes:  # an empty reply would stand for one idle node
            raise Unavailable("the simulated nodes are unreachable")
        if nodes:
            for pod in tracked.values():
                if (node := nodes.get(pod.node)) is not None:
                    node.cpu_nanocores += round(loads.cpu(pod.usage) * NANOCORES_PER_CORE)
                    node.memory_bytes += pod.usage.memory_bytes
        return pb.UsageReply(
            window_s=WINDOW_S,
            nodes=nodes,
            pods=(
                pb.PodUsage(uid=uid, containers=_usage_by_container(tracked[uid].usage, loads))
                for uid in request.pod_uids
                if uid in tracked and self._nodes.is_reachable(tracked[uid].node)
            ),
        )

    async def Logs(self, request: pb.LogsRequest, context: Caller) -> AsyncIterator[pb.LogsChunk]:
        """Return the pod's configured log text."""
        authorize(context)
        ref = request.container
        pod = await self._client.get(Pod, ref.pod, ref.namespace)
        if not self._nodes.is_reachable(pod.spec.node_name):
            raise Unavailable(f"the simulated node {pod.spec.node_name} is unreachable")
        container = ref.container or pod.spec.containers[0].name
        text = behaviour_of(pod, self._pods.rules).of(container).logs
        if not text:
            text = f"This pod is simulated: set its log output with the annotation {PREFIX}logs."
        yield pb.LogsChunk(data=text.rstrip("\n").encode() + b"\n")

    async def Exec(
        self, requests: AsyncIterator[pb.ExecInput], context: Caller
    ) -> AsyncIterator[pb.ExecOutput]:
        """Reject the call: simulated pods have no processes."""
        raise _not_supported()
        yield  # makes this a generator, as the servicer requires

    async def Attach(
        self, requests: AsyncIterator[pb.ExecInput], context: Caller
    ) -> AsyncIterator[pb.ExecOutput]:
        """Reject the call: simulated pods have no processes."""
        raise _not_supported()
        yield

    async def Freeze(
        self, requests: AsyncIterator[pb.FreezeRequest], context: Caller
    ) -> AsyncIterator[pb.FreezeReply]:
        """Reject the call: simulated pods have no processes."""
        raise _not_supported()
        yield

    async def Forward(
        self, requests: AsyncIterator[pb.ForwardInput], context: Caller
    ) -> AsyncIterator[pb.ForwardOutput]:
        """Reject the call: simulated pods have no processes."""
        raise _not_supported()
        yield


def _usage_by_container(usage: PodUsage, loads: Loads) -> dict[str, pb.Usage]:
    """Divide a pod's usage equally among its running containers."""
    count = len(usage.containers) or 1
    share = pb.Usage(
        cpu_nanocores=round(loads.cpu(usage) * NANOCORES_PER_CORE / count),
        memory_bytes=usage.memory_bytes // count,
    )
    return dict.fromkeys(usage.containers, share)


def _not_supported() -> BadRequest:
    return BadRequest("the pod is simulated: no program runs in it")
