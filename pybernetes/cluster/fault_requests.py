"""Sends requests to the enforcers of node faults; see `component/fault_directory.py`.

All functions block, and raise ClusterError.
"""

import select
import socket
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import NamedTuple

from pybernetes.component import fault_directory
from pybernetes.contracts import node_faults
from pybernetes.contracts.node_faults import NodeFaults
from pybernetes.linux.files import socket_address
from pybernetes.linux.pids import thread_states

from . import fault_record, launch, plan, run_dir
from .local_nodes import local_nodes
from .spec import ClusterError, ClusterSpec

RESPONSE_TIMEOUT_S = 60.0
"""How long an enforcer may take, including its restart and a node's boot."""
POLL_S = 0.01
"""How often to look for a new socket or a frozen process, neither of which causes an event."""


class Enforcer(NamedTuple):
    """A service that enforces a part of the faults."""

    name: str
    process: str
    node: str = ""
    """The name of a node agent's Node."""


def agents(spec: ClusterSpec, nodes: Collection[str] | None = None) -> list[Enforcer]:
    """Return the agents of these nodes, or of all. A node that was removed has none."""
    enforcers = [
        Enforcer(fault_directory.agent_name(node.name), node.process, node.name)
        for node in local_nodes(spec).values()
        if nodes is None or node.name in nodes
    ]
    if spec.has_simulated and (nodes is None or len(enforcers) < len(nodes)):
        enforcers.append(Enforcer(fault_directory.SIMULATED, plan.SIMULATED))
    return enforcers


def proxies(spec: ClusterSpec) -> list[Enforcer]:
    """Return the proxy, unless no node has pods that send packets."""
    has_real_pods = spec.node_slots and spec.runtime != "fake"
    return [Enforcer(fault_directory.PROXY, "proxy")] if has_real_pods else []


def refusals(
    spec: ClusterSpec, enforcers: Sequence[Enforcer], faults: NodeFaults
) -> dict[Enforcer, str]:
    """Return why each enforcer could not enforce these faults; nothing if all could."""
    responses = _ask(spec, enforcers, fault_directory.CHECK + node_faults.format(faults))
    return {
        enforcer: f"the process {enforcer.process} is frozen" if response is None else response
        for enforcer, response in responses.items()
        if response != ""
    }


def apply(spec: ClusterSpec, enforcers: Sequence[Enforcer]) -> None:
    """Have the record enforced. A frozen enforcer finds the request when it continues."""
    for enforcer, reason in _ask(spec, enforcers, fault_directory.APPLY).items():
        if reason:
            raise ClusterError(
                f"{enforcer.process}: {reason}\nThe change is incomplete. Repeat the command, or"
                " run `pybernetes node heal`."
            )


def forget_nodes(spec: ClusterSpec, nodes: Collection[str]) -> None:
    """End the faults of nodes that were removed, or the next node of that name would have them."""
    if fault_record.read(spec).sides().isdisjoint(nodes):
        return
    with fault_record.locked(spec):
        fault_directory.write(spec.faults, fault_record.read(spec).healed(nodes))
        apply(spec, proxies(spec))


def _ask(
    spec: ClusterSpec, enforcers: Sequence[Enforcer], request: bytes
) -> dict[Enforcer, str | None]:
    """Send a request to enforcers at the same time; return the response of each."""
    if not enforcers:
        return {}
    from concurrent.futures import ThreadPoolExecutor  # slow to import, and `up` rarely needs it

    with ThreadPoolExecutor(len(enforcers)) as threads:
        responses = threads.map(lambda enforcer: _ask_one(spec, enforcer, request), enforcers)
        return dict(zip(enforcers, responses, strict=True))


def _ask_one(spec: ClusterSpec, enforcer: Enforcer, request: bytes) -> str | None:
    """Return an enforcer's response, or None if it is frozen. If it exits, ask its successor."""
    deadline_s = time.monotonic() + RESPONSE_TIMEOUT_S
    while time.monotonic() < deadline_s:
        with (
            suppress(ConnectionError, FileNotFoundError, BlockingIOError, TimeoutError),
            socket.socket(socket.AF_UNIX) as connection,
            socket_address(fault_directory.socket_of(spec.faults, enforcer.name)) as address,
        ):
            connection.settimeout(RESPONSE_TIMEOUT_S)
            connection.connect(address)
            connection.sendall(request + b"\n")
            if _wait_for_response(spec, enforcer, connection, deadline_s):
                with connection.makefile("rb") as reader:
                    if response := reader.readline():
                        return response.decode().strip()
        if _is_frozen(spec, enforcer):
            return None
        _require_supervisor(spec)
        time.sleep(POLL_S)
    return f"no response within {RESPONSE_TIMEOUT_S:g} s; see `pybernetes status`"


def _wait_for_response(
    spec: ClusterSpec, enforcer: Enforcer, connection: socket.socket, deadline_s: float
) -> bool:
    """Return whether the connection has become readable before its enforcer froze, and in time."""
    poll = select.poll()
    poll.register(connection, select.POLLIN)
    while not poll.poll(POLL_S * 1000):
        if _is_frozen(spec, enforcer) or time.monotonic() > deadline_s:
            return False
    return True


def _is_frozen(spec: ClusterSpec, enforcer: Enforcer) -> bool:
    pid = run_dir.pid_of(spec.run, enforcer.process)
    return pid is not None and "T" in thread_states(pid)


def _require_supervisor(spec: ClusterSpec) -> None:
    """Refuse to wait for a service that nothing will restart."""
    if not launch.exists(spec):  # the cluster runs inside a test's process, without a supervisor
        return
    if run_dir.supervisor_pid(spec.run) is None:
        raise ClusterError(f"{spec.data_dir}: the supervisor is dead; run `pybernetes up` first")
