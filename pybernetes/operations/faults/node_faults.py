"""`pybernetes node`: stops, pauses, isolates and heals the nodes of a running cluster (ADR 50).

A change has three steps, under a lock:

1. Each enforcer that a new fault concerns may refuse it. Nothing has changed by then.
2. The record is replaced. From here on, a service that restarts enforces the new faults.
3. The enforcers are told, in an order in which no packet gives a fault away.

Repeating an interrupted command completes it. All functions block, and raise ClusterError.
"""

import os
import signal
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from ipaddress import IPv4Network

from pybernetes.cluster import fault_record, fault_requests, rootless, run_dir
from pybernetes.cluster.fault_requests import Enforcer
from pybernetes.cluster.local_nodes import local_nodes
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.component import fault_directory
from pybernetes.contracts.node_faults import CONTROL_PLANE, OUTSIDE, Fault, Kind, NodeFaults
from pybernetes.linux.rootless_network import relocate_subnet
from pybernetes.primitives.phrases import format_names

from .node_selection import select

CONTROL_PLANE_PEER = "control-plane"
"""How users name the control plane among the peers of `isolate`."""


def stop(spec: ClusterSpec, nodes: Sequence[str] = (), selector: str = "") -> list[str]:
    """Cut the power of the named or selected nodes; return their names."""
    return inject(spec, Kind.STOP, nodes, selector)


def pause(spec: ClusterSpec, nodes: Sequence[str] = (), selector: str = "") -> list[str]:
    """Freeze the named or selected nodes; return their names."""
    return inject(spec, Kind.PAUSE, nodes, selector)


def isolate(
    spec: ClusterSpec, nodes: Sequence[str] = (), selector: str = "", peers: Sequence[str] = ()
) -> list[str]:
    """Cut the named or selected nodes from `peers`, or from everything else; return their names."""
    return inject(spec, Kind.ISOLATE, nodes, selector, peers)


def inject(
    spec: ClusterSpec,
    kind: Kind,
    nodes: Sequence[str] = (),
    selector: str = "",
    peers: Sequence[str] = (),
    on_record: Callable[[Fault], None] = lambda _fault: None,
) -> list[str]:
    """Cause a fault of any kind; return the names of its nodes once it holds.

    `on_record` gets the fault before it takes effect, so that the caller can `end` it even if this
    call fails or is interrupted. It is not called if the nodes have this fault already.
    """
    names = select(spec, nodes, selector)
    fault = _new_fault(spec, kind, names, peers)
    with fault_record.locked(spec):
        before = fault_record.read(spec)
        after = _with_fault_if_possible(spec, before, fault)
        if after != before:
            on_record(after.faults[-1])
        _change(spec, before, after, fault_requests.agents(spec, _nodes_in(fault)))
    return names


def check(spec: ClusterSpec, kind: Kind, nodes: Sequence[str], peers: Sequence[str] = ()) -> None:
    """Raise the ClusterError with which `inject` would refuse a fault, but change nothing."""
    fault = _new_fault(spec, kind, select(spec, nodes), peers)
    with fault_record.locked(spec):
        _with_fault_if_possible(spec, fault_record.read(spec), fault)


def heal(spec: ClusterSpec, nodes: Sequence[str] = (), selector: str = "") -> list[str]:
    """End the faults of the named or selected nodes, or all faults; return the healed nodes."""
    if not nodes and not selector:
        return _heal_all(spec)
    with fault_record.locked(spec):
        before = fault_record.read(spec)
        # A node with a fault needs no API server, and may have been deleted meanwhile.
        is_known = not selector and before.sides().issuperset(nodes)
        names = set(nodes if is_known else select(spec, nodes, selector))
        _change(spec, before, before.healed(names), fault_requests.agents(spec, names))
    return sorted(before.sides() & names)


def end(spec: ClusterSpec, faults: Collection[Fault], *, is_retry: bool = False) -> None:
    """End some faults, unless they have ended already. Their nodes keep any other fault.

    With `is_retry`, the enforcers are told even if an earlier call has changed the record.
    """
    with fault_record.locked(spec):
        before = fault_record.read(spec)
        after = before.ended({fault.id for fault in faults})
        if after != before or is_retry:
            nodes = {node for fault in faults for node in _nodes_in(fault)}
            _change(spec, before, after, fault_requests.agents(spec, nodes))


def _heal_all(spec: ClusterSpec) -> list[str]:
    with fault_record.locked(spec):
        try:
            before = fault_record.read(spec)
        except ClusterError:  # healing is the way to get rid of a damaged record
            before = NodeFaults()
        # All agents are told, because an earlier command may have been interrupted.
        _change(spec, before, NodeFaults(), fault_requests.agents(spec))
    return sorted({node for fault in before.faults for node in fault.nodes})


def _new_fault(spec: ClusterSpec, kind: Kind, nodes: Sequence[str], peers: Sequence[str]) -> Fault:
    peer_nodes = [peer for peer in peers if peer != CONTROL_PLANE_PEER]
    sides = set(select(spec, peer_nodes) if peer_nodes else ())
    if on_both_sides := sides.intersection(nodes):
        raise ClusterError(f"{min(on_both_sides)} cannot be isolated from itself")
    if CONTROL_PLANE_PEER in peers:
        sides.add(CONTROL_PLANE)
    since = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    return Fault(kind, frozenset(nodes), frozenset(sides), since, id=os.urandom(8).hex())


def _with_fault_if_possible(spec: ClusterSpec, active: NodeFaults, fault: Fault) -> NodeFaults:
    """Return the faults with a new one, unless it would be incomplete."""
    _require_possible(spec, fault, active)
    concerned = _nodes_in(fault)
    proposed = active.with_fault(fault, _networks_of(spec, concerned))
    # A node that is down has passed this check already, and a paused one cannot answer.
    up_nodes = {node for node in concerned if not active.is_down(node)}
    _require_enforceable(spec, fault, proposed, fault_requests.agents(spec, up_nodes))
    _require_enforceable(spec, fault, proposed, fault_requests.proxies(spec))
    return proposed


def _require_enforceable(
    spec: ClusterSpec, fault: Fault, proposed: NodeFaults, enforcers: Sequence[Enforcer]
) -> None:
    """Refuse a new fault with the first reason that one of these enforcers gives."""
    refusals = fault_requests.refusals(spec, enforcers, proposed)
    if not refusals:
        return
    enforcer, reason = next(iter(refusals.items()))
    if enforcer.node and len(_nodes_in(fault)) > 1:  # say which of the nodes it is about
        reason = f"{enforcer.node}: {reason}"
    raise ClusterError(f"cannot {fault.kind} {format_names(fault.nodes)}: {reason}")


def _require_possible(spec: ClusterSpec, fault: Fault, active: NodeFaults) -> None:
    """Refuse the faults that no enforcer needs to be asked about."""
    for node in sorted(fault.nodes):
        if fault.kind is Kind.PAUSE and active.has(Kind.STOP, node):
            raise ClusterError(f"cannot pause {node}: it is stopped; heal it first")
    if refused := control_plane_nodes(spec) & _nodes_in(fault):
        node = min(refused)
        raise ClusterError(
            f"cannot {fault.kind} {node}: the control plane only seems to run there; choose a"
            f" worker, use `--from {CONTROL_PLANE_PEER}`, or break the API server with"
            " `pybernetes chaos freeze apiserver`"
        )


def control_plane_nodes(spec: ClusterSpec) -> set[str]:
    """Return the node of a kind cluster that shows the control plane's mirror pods, if any."""
    return {kind_node["name"] for kind_node in spec.kind_nodes if kind_node["mirrors"]}


def _change(
    spec: ClusterSpec, before: NodeFaults, after: NodeFaults, agents: Sequence[Enforcer]
) -> None:
    """Record the faults `after`, and have the proxy and these agents enforce them."""
    fault_directory.write(spec.faults, after)
    early = [agent for agent in agents if _acts_before_proxy(agent.node, before, after)]
    late = [agent for agent in agents if agent not in early]
    fault_requests.apply(spec, early)
    fault_requests.apply(spec, fault_requests.proxies(spec))
    for agent in late:
        if agent.node:
            _wake_unless_paused(spec, agent.process)
    fault_requests.apply(spec, late)


def _acts_before_proxy(node: str, before: NodeFaults, after: NodeFaults) -> bool:
    """Return whether a node's agent must act before the node's packets stop or resume."""
    if after.is_down(node):
        return False  # its dying pods must not be able to send a FIN
    if before.has(Kind.STOP, node):
        return True  # its dead pods' sockets still have FINs to send, until it boots
    if before.has(Kind.PAUSE, node):
        return False  # its overdue probes run as soon as it wakes
    return after.is_cut(node, OUTSIDE)  # its probes must move into the pods, or they would fail


def _wake_unless_paused(spec: ClusterSpec, process: str) -> None:
    """Send SIGCONT to an agent, which has frozen itself if its node was paused until now."""
    pid = run_dir.pid_of(spec.run, process)
    if pid and not fault_record.is_paused_on_purpose(spec, process):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGCONT)


def _nodes_in(fault: Fault) -> frozenset[str]:
    """Return the nodes of a fault, and those among its peers."""
    return (fault.nodes | fault.peers) - {CONTROL_PLANE}


def _networks_of(spec: ClusterSpec, nodes: Collection[str]) -> dict[str, tuple[str, ...]]:
    """Return the CIDRs of the real nodes. A rootless node has one for itself, and one for pods."""
    if spec.runtime == "fake":
        return {}
    pod_range = IPv4Network(rootless.pod_cidr(spec))
    networks = {}
    for node in local_nodes(spec).values():
        if node.name in nodes:
            own_cidr = spec.node_cidr(node.number)
            networks[node.name] = tuple(sorted({own_cidr, relocate_subnet(own_cidr, pod_range)}))
    return networks
