"""The rule of `pybernetes why` for `hostNetwork` pods that compete for a port across nodes.

Pybernetes can run several nodes on one machine. The scheduler treats their host ports as separate,
but they are all that machine's, so the second pod that listens on a port fails. That does not
apply to nodes that have their own networks, as the process runtime's do by default.
"""

import re
from collections.abc import Iterator
from datetime import timedelta
from typing import Final, NamedTuple

from pybernetes.api.core_v1 import Container, ContainerStateTerminated, Node, Pod
from pybernetes.contracts.node_agents import machine_part

from . import changes, probes, steps
from .findings import Finding, LogRequest, Ref
from .inquiry import Cause, Inquiry, clamp_time, shares_machine_ports
from .probes import ContainerRun

FAILED_START_DURATION_MAX: Final = timedelta(seconds=30)
"""A container that ran for longer than this is assumed to have exited for another reason."""
_PROGRAM_EXIT_CODES: Final = frozenset((*range(1, 126), 255))
"""The exit codes that come from a program, and not from a signal or a shell."""
_IN_USE: Final = re.compile(r"address (already )?in use|EADDRINUSE", re.IGNORECASE)
_SHARED_PORTS_EXPLANATION: Final = (
    "With hostNetwork, the nodes of one machine share its ports: only one pod can listen on 0.0.0.0"
    " at a port, and no program of the host may have it."
)
_ADVICE: Final = (
    "Make the container listen only on its node's address (fieldRef: status.hostIP),"
    " remove hostNetwork, or use a cluster whose nodes have their own networks"
)

Port = tuple[int, str]
"""A port number and its protocol."""


class _PortHolder(NamedTuple):
    """A pod on another node of the same machine that has a port."""

    port: Port
    pod: Ref
    node: str


def check(
    inquiry: Inquiry, run: ContainerRun, termination: ContainerStateTerminated
) -> Cause | None:
    """Return the cause if a container failed at once while another node's pod had its port.

    Readiness does not count, because the other pod answers this one's probes.
    """
    has_failed = termination.reason == "Error" and termination.exit_code in _PROGRAM_EXIT_CODES
    if not (
        shares_machine_ports(inquiry, run.pod)
        and has_failed
        and probes.run_duration(termination) <= FAILED_START_DURATION_MAX
    ):
        return None
    holder = min(_port_holders(inquiry, run, termination), default=None)
    if holder is None:
        return None
    number, protocol = holder.port
    ref = Ref.of(run.pod)
    summary = (
        f"{run.title} exits with code {termination.exit_code}; a hostNetwork pod on another node"
        f" of its machine has the same port, {number}/{protocol}."
    )
    evidence = [f"{holder.pod} has that port on node {holder.node}.", _SHARED_PORTS_EXPLANATION]
    if run.status.ready:
        evidence.append("The pod looks ready, but the other pod may be answering its probes.")
    is_running = run.status.state.running is not None
    log = LogRequest(ref.namespace, ref.name, run.container.name, previous=is_running)
    advice = f"{_ADVICE}. If the rollout then waits, delete the other pod"
    next_steps = changes.edit_pod_spec(inquiry, run.pod, advice)
    return Cause(
        reason="HostPortShared",
        summary=summary,
        chain=(ref,),
        evidence=evidence,
        next_steps=next_steps,
        log=log,
    )


def with_hint(finding: Finding) -> Finding:
    """Add the port conflict to a finding if the log of its hostNetwork pod says "address in use".

    This covers the ports that containers do not declare, which `check` cannot see.
    """
    is_on_host = finding.wants_log is not None and finding.wants_log.has_host_network
    if is_on_host and any(map(_IN_USE.search, finding.log)):
        return steps.with_cause(finding, _SHARED_PORTS_EXPLANATION, steps.advise(_ADVICE))
    return finding


def _port_holders(
    inquiry: Inquiry, run: ContainerRun, termination: ContainerStateTerminated
) -> Iterator[_PortHolder]:
    """Yield the pods on neighboring nodes that had one of a container's ports when it exited."""
    wanted = _ports(run.container)
    for node in _other_nodes_on_machine(inquiry, run.pod.spec.node_name):
        for pod in inquiry.snapshot.pods_on(node):
            use_own_addresses = _is_given_node_ip(run.pod) and _is_given_node_ip(pod)
            if pod.spec.host_network and not use_own_addresses:
                shared = wanted & _ports_held_at(pod, termination)
                yield from (_PortHolder(port, Ref.of(pod), node) for port in shared)


def _is_given_node_ip(pod: Pod) -> bool:
    """Return whether a pod passes its node's IP on a command line, presumably to listen on it.

    If two pods both do so, each probably has its own address, so `check` assumes no conflict.
    """
    for container in pod.spec.containers:
        command_line = " ".join((*container.command, *container.args))
        for variable in container.env:
            field_ref = variable.value_from and variable.value_from.field_ref
            is_node_ip = field_ref and field_ref.field_path == "status.hostIP"
            if is_node_ip and variable.name in command_line:
                return True
    return False


def _ports_held_at(pod: Pod, termination: ContainerStateTerminated) -> set[Port]:
    """Return the ports of a pod's running containers that had started by the time of an exit."""
    running = {
        status.name
        for status in pod.status.container_statuses
        if status.state.running is not None
        and clamp_time(status.state.running.started_at) <= clamp_time(termination.finished_at)
    }
    return {
        port
        for container in pod.spec.containers
        if container.name in running
        for port in _ports(container)
    }


def _ports(container: Container) -> set[Port]:
    return {(port.container_port, port.protocol or "TCP") for port in container.ports}


def _other_nodes_on_machine(inquiry: Inquiry, name: str) -> list[str]:
    """Return the other nodes of a node's machine."""
    node = inquiry.snapshot.get(Node, "", name)
    if node is None or not node.status.node_info.boot_id:
        return []
    machines = inquiry.cached("machines", lambda: _nodes_by_machine(inquiry))
    return [other for other in machines[_machine_of(node)] if other != name]


def _nodes_by_machine(inquiry: Inquiry) -> dict[tuple[str, ...], list[str]]:
    machines: dict[tuple[str, ...], list[str]] = {}
    for node in inquiry.snapshot.list(Node):
        machines.setdefault(_machine_of(node), []).append(node.metadata.name)
    return machines


def _machine_of(node: Node) -> tuple[str, ...]:
    """Identify a machine. Machines that are containers share a boot ID, but not an address."""
    external = (
        address.address for address in node.status.addresses if address.type == "ExternalIP"
    )
    return (machine_part(node.status.node_info.boot_id), *external)
