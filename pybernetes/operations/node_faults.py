"""`pybernetes node`: stops, pauses, isolates and heals the nodes of a running cluster (ADR 50).

A change has three steps, under a lock:

1. Each enforcer that a new fault concerns may refuse it. Nothing has changed by then.
2. The record is replaced. From here on, a service that restarts enforces the new faults.
3. The enforcers are told, in an order in which no packet gives a fault away.

Repeating an interrupted command completes it. All functions block, and raise ClusterError.
"""

import fcntl
import os
import signal
import socket
import time
from collections.abc import Collection, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from ipaddress import IPv4Network

from pybernetes.cluster import launch, rootless, run_dir
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.component import fault_directory
from pybernetes.component.fault_directory import APPLY, CHECK, PROXY, SIMULATED, agent_name
from pybernetes.contracts import node_faults
from pybernetes.contracts.node_faults import (
    CONTROL_PLANE,
    OUTSIDE,
    Fault,
    Kind,
    NodeFaults,
    format_names,
)
from pybernetes.linux.files import socket_address
from pybernetes.linux.rootless_network import relocate_subnet

from .node_selection import local_nodes, select

CONTROL_PLANE_PEER = "control-plane"
"""How users name the control plane among the peers of `isolate`."""
RESPONSE_TIMEOUT_S = 60.0
"""How long an enforcer may take, including its restart and a node's boot."""
RECONNECT_S = 0.005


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
) -> list[str]:
    """Cause a fault of any kind; return the names of its nodes once it holds."""
    names = select(spec, nodes, selector)
    fault = _new_fault(spec, kind, names, peers)
    with _locked(spec):
        before = _read(spec)
        after = _with_fault_if_possible(spec, before, fault)
        _change(spec, before, after, _nodes_in(fault))
    return names


def check(spec: ClusterSpec, kind: Kind, nodes: Sequence[str], peers: Sequence[str] = ()) -> None:
    """Raise the ClusterError with which `inject` would refuse a fault, but change nothing."""
    fault = _new_fault(spec, kind, select(spec, nodes), peers)
    with _locked(spec):
        _with_fault_if_possible(spec, _read(spec), fault)


def heal(spec: ClusterSpec, nodes: Sequence[str] = (), selector: str = "") -> list[str]:
    """End the faults of the named or selected nodes, or all faults; return the healed nodes."""
    with _locked(spec):
        if nodes or selector:
            before = _read(spec)
            # A node with a fault needs no API server, and may have been deleted meanwhile.
            is_known = not selector and before.sides().issuperset(nodes)
            names = [*nodes] if is_known else select(spec, nodes, selector)
            after = before.healed(names)
            healed = before.sides().intersection(names)
        else:
            before = _read(spec, if_damaged=NodeFaults())
            after = NodeFaults()
            healed = {node for fault in before.faults for node in fault.nodes}
            # Without a record, an earlier command may have been interrupted.
            names = [*(healed or local_nodes(spec))]
        _change(spec, before, after, names)
    return sorted(healed)


def _new_fault(spec: ClusterSpec, kind: Kind, nodes: Sequence[str], peers: Sequence[str]) -> Fault:
    peer_nodes = [peer for peer in peers if peer != CONTROL_PLANE_PEER]
    sides = set(select(spec, peer_nodes) if peer_nodes else ())
    if on_both_sides := sides.intersection(nodes):
        raise ClusterError(f"{min(on_both_sides)} cannot be isolated from itself")
    if CONTROL_PLANE_PEER in peers:
        sides.add(CONTROL_PLANE)
    since = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    return Fault(kind, frozenset(nodes), frozenset(sides), since)


def _with_fault_if_possible(spec: ClusterSpec, active: NodeFaults, fault: Fault) -> NodeFaults:
    """Return the faults with a new one, unless it would be incomplete."""
    _require_possible(spec, fault, active)
    proposed = active.with_fault(fault, _networks_of(spec, _nodes_in(fault)))
    # A node that is down has passed this check already, and a paused one cannot answer.
    up_nodes = [node for node in _nodes_in(fault) if not active.is_down(node)]
    request = CHECK + node_faults.format(proposed)
    for enforcers in (_agents_of(spec, up_nodes), _proxy_of(spec)):
        for enforcer, reason in _ask(spec, enforcers, request).items():
            culprits = [node for node in up_nodes if agent_name(node) == enforcer]
            is_ambiguous = culprits and len(_nodes_in(fault)) > 1
            cause = f"{culprits[0]}: {reason}" if is_ambiguous else reason
            raise ClusterError(f"cannot {fault.kind} {format_names(fault.nodes)}: {cause}")
    return proposed


def _require_possible(spec: ClusterSpec, fault: Fault, active: NodeFaults) -> None:
    """Refuse the faults that no enforcer needs to be asked about."""
    for node in sorted(fault.nodes):
        if fault.kind is Kind.PAUSE and active.has(Kind.STOP, node):
            raise ClusterError(f"cannot pause {node}: it is stopped; heal it first")
    for kind_node in spec.kind_nodes:
        if kind_node["mirrors"] and kind_node["name"] in _nodes_in(fault):
            raise ClusterError(
                f"cannot {fault.kind} {kind_node['name']}: the control plane only seems to run"
                f" there; choose a worker, use `--from {CONTROL_PLANE_PEER}`, or break the API"
                " server with `pybernetes chaos freeze apiserver`"
            )


def _change(
    spec: ClusterSpec, before: NodeFaults, after: NodeFaults, nodes: Collection[str]
) -> None:
    """Record the faults `after`, and have them enforced for these nodes."""
    fault_directory.write(spec.faults, after)
    early = {node for node in nodes if _acts_before_proxy(node, before, after)}
    _apply(spec, _agents_of(spec, early))
    _apply(spec, _proxy_of(spec))
    late = set(nodes) - early
    for node, number in local_nodes(spec).items():
        if node not in late:
            continue
        # The marker keeps the supervisor from restarting an agent that freezes itself.
        marker = run_dir.pause_marker(spec.run, f"node-{number}")
        if not after.has(Kind.PAUSE, node):
            _wake_agent(spec, f"node-{number}")
        elif marker.exists():  # the agent is frozen already, and cannot answer
            late.remove(node)
        else:
            marker.touch()
    _apply(spec, _agents_of(spec, late))


def _apply(spec: ClusterSpec, enforcers: Sequence[str]) -> None:
    for enforcer, reason in _ask(spec, enforcers, APPLY).items():
        raise ClusterError(
            f"{enforcer}: {reason}\nThe change is incomplete. Repeat the command, or run"
            " `pybernetes node heal`."
        )


def _acts_before_proxy(node: str, before: NodeFaults, after: NodeFaults) -> bool:
    """Return whether a node's agent must act before the node's packets stop or resume."""
    if after.is_down(node):
        return False  # its dying pods must not be able to send a FIN
    if before.has(Kind.STOP, node):
        return True  # its dead pods' sockets still have FINs to send, until it boots
    return after.is_cut(node, OUTSIDE) and not before.is_down(node)  # or probes would fail


def _wake_agent(spec: ClusterSpec, process: str) -> None:
    """Let an agent continue if it has frozen itself."""
    if pid := run_dir.pid_of(spec.run, process):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGCONT)
    run_dir.pause_marker(spec.run, process).unlink(missing_ok=True)


def _nodes_in(fault: Fault) -> frozenset[str]:
    """Return the nodes of a fault, and those among its peers."""
    return (fault.nodes | fault.peers) - {CONTROL_PLANE}


def _networks_of(spec: ClusterSpec, nodes: Collection[str]) -> dict[str, tuple[str, ...]]:
    """Return the CIDRs of the real nodes. A rootless node's pods are in another range than it."""
    if spec.runtime == "fake":
        return {}
    pod_range = IPv4Network(rootless.pod_cidr(spec))
    networks = {}
    for node, number in local_nodes(spec).items():
        if node in nodes:
            own_cidr = spec.node_cidr(number)
            networks[node] = tuple(sorted({own_cidr, relocate_subnet(own_cidr, pod_range)}))
    return networks


def _agents_of(spec: ClusterSpec, nodes: Collection[str]) -> list[str]:
    """Return the enforcers of these nodes. A node that was removed meanwhile has none."""
    local = local_nodes(spec)
    enforcers = [agent_name(node) for node in sorted(nodes) if node in local]
    if spec.has_simulated and len(enforcers) < len(nodes):
        enforcers.append(SIMULATED)
    return enforcers


def _proxy_of(spec: ClusterSpec) -> list[str]:
    """Return the proxy, unless no node has pods that send packets."""
    return [PROXY] if spec.node_numbers and spec.runtime != "fake" else []


def _ask(spec: ClusterSpec, enforcers: Sequence[str], request: bytes) -> dict[str, str]:
    """Send a request to enforcers at the same time; return the reasons of those that fail."""
    if not enforcers:
        return {}
    with ThreadPoolExecutor(len(enforcers)) as threads:
        responses = threads.map(lambda enforcer: _ask_one(spec, enforcer, request), enforcers)
        pairs = zip(enforcers, responses, strict=True)
        return {enforcer: reason for enforcer, reason in pairs if reason}


def _ask_one(spec: ClusterSpec, enforcer: str, request: bytes) -> str:
    """Return an enforcer's response. If it exits without one, its successor is asked."""
    deadline_s = time.monotonic() + RESPONSE_TIMEOUT_S
    while (left_s := deadline_s - time.monotonic()) > 0:
        with (
            suppress(ConnectionError, FileNotFoundError, TimeoutError),
            socket.socket(socket.AF_UNIX) as connection,
            socket_address(fault_directory.socket_of(spec.faults, enforcer)) as address,
        ):
            connection.settimeout(left_s)
            connection.connect(address)
            connection.sendall(request + b"\n")
            with connection.makefile("rb") as reader:
                if response := reader.readline():
                    return response.decode().strip()
        _require_supervisor(spec)
        time.sleep(RECONNECT_S)  # a new socket causes no event
    return f"no response within {RESPONSE_TIMEOUT_S:g} s; see `pybernetes status`"


def _require_supervisor(spec: ClusterSpec) -> None:
    """Refuse to wait for a service that nothing will restart."""
    if not launch.exists(spec):  # it runs inside a test's process, without a supervisor
        return
    if run_dir.locked_by(spec.run) is None:
        raise ClusterError(f"{spec.data_dir}: the supervisor is dead; run `pybernetes up` first")


@contextmanager
def _locked(spec: ClusterSpec) -> Iterator[None]:
    """Keep other commands from changing the faults during a block."""
    try:
        descriptor = os.open(spec.faults, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    except FileNotFoundError:
        raise ClusterError(
            "this cluster's services do not know node faults yet; run `pybernetes up` first"
        ) from None
    try:
        if os.fstat(descriptor).st_uid != os.geteuid():  # its services could not read root's record
            raise ClusterError("this cluster belongs to another user; run the command as that user")
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def _read(spec: ClusterSpec, if_damaged: NodeFaults | None = None) -> NodeFaults:
    try:
        return fault_directory.read(spec.faults)
    except ValueError as error:
        if if_damaged is None:
            raise ClusterError(str(error)) from error
        return if_damaged
