"""The node faults of a chaos run: which nodes they may hit, how they begin, and the recovery."""

from collections.abc import Callable, Iterable, Sequence

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster.local_nodes import local_nodes
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.contracts.node_faults import Fault as NodeFault
from pybernetes.contracts.node_faults import Kind, NodeFaults
from pybernetes.machinery.conditions import is_ready
from pybernetes.primitives.phrases import format_names
from pybernetes.rules.node_labels import SIMULATED

from ..faults import node_faults
from .schedule import ISOLATE, ISOLATE_FROM, PAUSE, STOP, Fault

_KINDS = {STOP: Kind.STOP, PAUSE: Kind.PAUSE, ISOLATE: Kind.ISOLATE, ISOLATE_FROM: Kind.ISOLATE}


def candidates(
    nodes: Sequence[Node], active: NodeFaults, *, named: Sequence[str], at_once: int | None
) -> tuple[str, ...]:
    """Return the sorted names of the nodes that may fail. Pure. Raises ClusterError.

    `named` and `at_once` are the values of --nodes and --nodes-at-once.
    """
    existing = {node.metadata.name for node in nodes}
    healthy = {node.metadata.name for node in nodes if is_ready(node)} - active.sides()
    if unknown := set(named) - existing:
        raise ClusterError(f"--nodes: the cluster has no node {format_names(unknown)}")
    if unhealthy := set(named) - healthy:
        raise ClusterError(
            f"--nodes: not Ready, or part of a fault already: {format_names(unhealthy)};"
            " see `pybernetes status`"
        )
    names = tuple(sorted(set(named) or healthy))
    if not names:
        raise ClusterError(
            "no node is Ready, without a fault, and able to have these; see `pybernetes status`"
        )
    if at_once is None and len(healthy) == 1:
        raise ClusterError(
            f"{names[0]} is the only healthy node, so its faults would take all nodes down; add"
            " nodes with `pybernetes up --nodes 3`, or allow that with --nodes-at-once 1"
        )
    if at_once is not None and not 1 <= at_once <= len(names):
        raise ClusterError(f"--nodes-at-once: Invalid value: {at_once}: must be 1 to {len(names)}")
    return names


def able_to_fail(spec: ClusterSpec, nodes: Iterable[Node], kinds: Sequence[str]) -> list[Node]:
    """Return the nodes that can have all these kinds of faults. Pure."""
    real = local_nodes(spec).keys() - node_faults.control_plane_nodes(spec)
    takes_simulated = spec.has_simulated and {ISOLATE, ISOLATE_FROM}.isdisjoint(kinds)
    return [
        node
        for node in nodes
        if node.metadata.name in real or (takes_simulated and SIMULATED in node.metadata.labels)
    ]


def check(spec: ClusterSpec, faults: Iterable[Fault]) -> None:
    """Raise ClusterError if the cluster would refuse one of these node faults."""
    distinct = dict.fromkeys((fault.kind, fault.nodes, fault.peers) for fault in faults)
    for kind, nodes, peers in distinct:
        node_faults.check(spec, _KINDS[kind], nodes, peers)


def cause(spec: ClusterSpec, fault: Fault, on_record: Callable[[NodeFault], None]) -> None:
    """Return once a node fault holds; see `node_faults.inject`. Raises ClusterError."""
    node_faults.inject(
        spec, _KINDS[fault.kind], fault.nodes, peers=fault.peers, on_record=on_record
    )


class Recovery:
    """Notices when the nodes of a fault, and the pods that were Ready there, work again.

    The methods raise ApiError.
    """

    def __init__(self, client: ObjectsClient, fault: Fault) -> None:
        self._client = client
        self._fault = fault
        self._awaited: list[Pod] = []
        """The pods that have not recovered yet, as they were before the fault."""

    async def note_ready_pods(self) -> None:
        """Remember the pods to wait for. Call this before the fault."""
        pods = (await self._client.list(Pod)).items
        on_nodes = (pod for pod in pods if pod.spec.node_name in self._fault.nodes)
        self._awaited = [pod for pod in on_nodes if is_ready(pod)]

    async def is_complete(self) -> bool:
        """Return whether everything has recovered. A node that was deleted does not count."""
        nodes = (await self._client.list(Node)).items
        if not all(is_ready(node) for node in nodes if node.metadata.name in self._fault.nodes):
            return False
        current = {_key(pod): pod for pod in (await self._client.list(Pod)).items}
        is_reboot = self._fault.kind == STOP
        self._awaited = [
            pod
            for pod in self._awaited
            if not has_recovered(pod, current.get(_key(pod)), is_reboot=is_reboot)
        ]
        return not self._awaited


def has_recovered(before: Pod, now: Pod | None, *, is_reboot: bool) -> bool:
    """Return whether there is no more to wait for, given the pod that has the name now. Pure."""
    if now is None:
        return True
    if now.metadata.deletion_timestamp or now.status.phase in ("Succeeded", "Failed"):
        # A StatefulSet's next pod can only start once this one is gone.
        return all(owner.kind != "StatefulSet" for owner in now.metadata.owner_references)
    is_same_pod = now.metadata.uid == before.metadata.uid
    # After a short power cut, the status still describes the containers that have died.
    is_stale = is_reboot and is_same_pod and _restarts(now) == _restarts(before)
    return is_ready(now) and not is_stale


def _key(pod: Pod) -> str:
    return f"{pod.metadata.namespace}/{pod.metadata.name}"


def _restarts(pod: Pod) -> int:
    return sum(status.restart_count for status in pod.status.container_statuses)
