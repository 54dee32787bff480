"""The metrics.k8s.io API: CPU and memory usage of nodes and pods, collected on demand.

Unresponsive nodes and their pods have no metrics, as with Kubernetes' metrics-server.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain
from typing import Final

from pybernetes.component.clock import Clock
from pybernetes.contracts.node_faults import CONTROL_PLANE
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.resource import Json, Resource
from pybernetes.rpc.node import v1_pb2 as pb
from pybernetes.rpc.node import v1_pb2_grpc as pb_grpc

from ..core import trees
from ..core.resources import metrics
from ..core.watching.selection import Selection
from ..storage import paths
from ..storage.cache import Caches
from .agents import Nodes

NODES: Final = Resource("", "v1", "Node", "nodes", namespaced=False)
PODS: Final = Resource("", "v1", "Pod", "pods", namespaced=True)

TIMEOUT_S: Final = 5.0
"""Timeout per node agent; a slower node has no metrics."""

_AgentReply = tuple[Sequence[str], pb.UsageReply]
"""The names of the nodes that one node agent serves, and its reply."""

log = get_logger("resource_metrics")


class ResourceMetrics:
    """Builds NodeMetrics and PodMetrics."""

    def __init__(self, nodes: Nodes, caches: Caches, clock: Clock) -> None:
        self._nodes = nodes
        self._caches = caches
        self._clock = clock

    async def of_nodes(self, selection: Selection) -> Sequence[Json]:
        """Return the NodeMetrics of the selected nodes."""
        node_entries = self._caches.of(NODES).select(paths.prefix(NODES), selection)
        nodes = {entry.name: entry.tree() for entry in node_entries}
        replies = await self._query(dict.fromkeys(nodes, ()))  # no pod UIDs: ask about the nodes
        now = self._clock.now()
        return [
            metrics.of_node(
                nodes[name], metrics.Window(now, reply.window_s), _resource_usage(usage)
            )
            for node_names, reply in replies
            for name, usage in _usage_by_node(node_names, reply)
        ]

    async def of_pods(self, selection: Selection) -> Sequence[Json]:
        """Return the PodMetrics of the selected running pods."""
        pods: dict[str, Json] = {}
        pod_uids_by_node: dict[str, list[str]] = {}
        prefix = paths.collection(PODS, selection.namespace)
        for entry in self._caches.of(PODS).select(prefix, selection):
            pod = entry.tree()
            node = trees.text_at(pod, "spec.nodeName")
            uid = trees.text_at(pod, "metadata.uid")
            if node and trees.text_at(pod, "status.phase") == "Running":
                pods[uid] = pod
                pod_uids_by_node.setdefault(node, []).append(uid)
        replies = await self._query(pod_uids_by_node)
        now = self._clock.now()
        return [
            metrics.of_pod(
                pods[pod_usage.uid],
                metrics.Window(now, reply.window_s),
                {name: _resource_usage(usage) for name, usage in pod_usage.containers.items()},
            )
            for _, reply in replies
            for pod_usage in reply.pods
        ]

    async def _query(self, pod_uids_by_node: Mapping[str, Iterable[str]]) -> Sequence[_AgentReply]:
        """Query node agents for usage, skipping those that do not respond.

        Without any UIDs, an agent reports on its nodes.
        Nodes that share an agent share one request.
        """
        nodes_by_address: dict[str, list[str]] = {}
        faults = self._nodes.faults()
        for name in pod_uids_by_node:
            if faults.is_cut(name, CONTROL_PLANE):
                continue
            try:
                nodes_by_address.setdefault(await self._nodes.address(name), []).append(name)
            except ApiError as error:
                log.warning("cannot get metrics from a node", node=name, why=str(error))
        queries = []
        async with asyncio.TaskGroup() as tasks:
            for address, node_names in nodes_by_address.items():
                uids = chain.from_iterable(pod_uids_by_node[name] for name in node_names)
                queries.append(tasks.create_task(self._query_agent(address, node_names, uids)))
        return [result for task in queries if (result := task.result()) is not None]

    async def _query_agent(
        self, address: str, node_names: Sequence[str], uids: Iterable[str]
    ) -> _AgentReply | None:
        request = pb.UsageRequest(pod_uids=uids)
        if not request.pod_uids:
            request.nodes.extend(node_names)
        try:
            async with self._nodes.connection(address, node_names[0]) as channel:
                agent = pb_grpc.NodeAgentStub(channel)
                return node_names, await agent.Usage(request, timeout=TIMEOUT_S)
        except ApiError as error:
            log.warning(
                "cannot get metrics from nodes",
                node=node_names[0],
                of=len(node_names),
                why=str(error),
            )
            return None


def _usage_by_node(
    node_names: Sequence[str], reply: pb.UsageReply
) -> Iterable[tuple[str, pb.Usage]]:
    """Return the usage by node name; an agent with a single node does not name it."""
    return reply.nodes.items() or ((node_names[0], reply.node),)


def _resource_usage(usage: pb.Usage) -> metrics.ResourceUsage:
    return metrics.ResourceUsage(usage.cpu_nanocores, usage.memory_bytes)
