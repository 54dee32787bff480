"""`pybernetes status`: a cluster's processes, even if its supervisor is dead or frozen."""

import json
import os
from collections.abc import Mapping
from typing import Any

from pybernetes.cluster import control, fault_record, launch, run_dir
from pybernetes.cluster.control import Status
from pybernetes.cluster.local_nodes import local_nodes
from pybernetes.cluster.plan import processes
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.component import code_version
from pybernetes.component.clock import SystemClock
from pybernetes.contracts.ingress_ports import URLS_FILE
from pybernetes.contracts.node_faults import Kind, NodeFaults
from pybernetes.contracts.node_faults import format as format_record

RESPONSE_TIMEOUT_S = 5.0

PROBLEMS = {
    "dead": "The supervisor is dead: nothing restarts a service that fails. `pybernetes up`"
    " replaces it; pods keep running.",
    "unresponsive": "The supervisor does not respond: nothing restarts a service that fails. Kill"
    " it (pid {pid}) and run `pybernetes up`; pods keep running.",
    "outdated": "The package has changed since the services started. `pybernetes up` restarts them"
    " on the new code; pods keep running.",
}
"""Messages by the state of the supervisor. The healthy state is `running`."""
_STATE_BY_FAULT = {Kind.STOP: "powered-off", Kind.PAUSE: "paused", Kind.ISOLATE: "isolated"}


def observe(spec: ClusterSpec) -> Status | None:
    """Return the state of the cluster's processes and of its supervisor; None if it is down."""
    supervisor_pid = run_dir.supervisor_pid(spec.run)
    status = None if supervisor_pid is None else _query_supervisor(spec)
    if status is not None:
        status.pop("exit_codes", None)  # only for the kind emulation; users get a row's `detail`
        status["processes"] = [_with_stale_state(row) for row in status["processes"]]
        runs_installed_code = launch.read(spec).code == code_version.installed()
        state = "running" if runs_installed_code else "outdated"
        return {**status, "supervisor": {"state": state, "pid": supervisor_pid}}
    # Look again, since it may have exited during the query.
    supervisor_pid = run_dir.supervisor_pid(spec.run)
    running_pids = run_dir.running_pids(spec.run)
    if supervisor_pid is None and not running_pids:
        return None
    rows = [
        {
            "name": process.name,
            "state": "unsupervised" if process.name in running_pids else "stopped",
            "pid": running_pids.get(process.name, 0),
            "restarts": 0,
            "detail": "",
        }
        for process in processes(spec)
    ]
    supervisor = {
        "state": "dead" if supervisor_pid is None else "unresponsive",
        "pid": supervisor_pid or 0,
    }
    return {"stopping": False, "processes": rows, "nodes_ready": [], "supervisor": supervisor}


def _with_stale_state(row: dict[str, Any]) -> dict[str, Any]:
    """Show a ready process with stale watches as `stale`. To `up`, it is still ready."""
    is_stale = row["state"] == "ready" and "stale" in row
    return row | {"state": "stale"} if is_stale else row


def _query_supervisor(spec: ClusterSpec) -> Status | None:
    try:
        # Root may look at another user's rootless cluster.
        uid = spec.run.stat().st_uid if os.getuid() == 0 and not spec.privileged else None
        return next(control.statuses(spec, RESPONSE_TIMEOUT_S, uid=uid), None)
    except ClusterError, FileNotFoundError:
        return None


def format_status(status: Status) -> str:
    """Return the table of processes, followed by their problems and the supervisor's."""
    lines = [f"{'PROCESS':<14}{'STATE':<14}{'PID':<9}{'RESTARTS':<10}LAST EXIT"]
    lines += [
        f"{row['name']:<14}{row['state']:<14}{row['pid'] or '-':<9}{row['restarts']:<10}"
        f"{row['detail']}".rstrip()
        for row in status["processes"]
    ]
    lines += [describe_staleness(row) for row in status["processes"] if "stale" in row]
    lines += [
        f"{agent} runs, but its Node is not Ready, or its heartbeats fail."
        for agent in _agents_without_ready_node(status)
    ]
    supervisor = status["supervisor"]
    if supervisor["state"] in PROBLEMS:
        lines.append(PROBLEMS[supervisor["state"]].format(pid=supervisor["pid"]))
    return "\n".join(lines)


def _agents_without_ready_node(status: Status) -> list[str]:
    """Return the node agents whose rows look healthy, although they make the cluster unready."""
    ready = [row["name"] for row in status["processes"] if row["state"] == "ready"]
    agents = [name for name in ready if name.startswith("node-")]
    return [agent for agent in agents if agent not in status["nodes_ready"]]


def describe_staleness(row: Mapping[str, Any]) -> str:
    """Return for how long a process has had stale watches, and why."""
    age_s = SystemClock().now().timestamp() - row["stale"]["since"]
    return f"{row['name']} has been stale for {age_s:.0f} s: {row['stale']['reason']}"


def describe_faults(spec: ClusterSpec) -> list[str]:
    """Return a line for each active node fault, with the command that ends it."""
    try:
        faults = fault_record.read(spec)
    except (OSError, ClusterError) as error:
        return [f"Cannot read the node faults: {error}"]
    return [
        f"Fault: {fault.describe()} since {fault.since}. To end it: {fault.heal_command}"
        for fault in faults.faults
    ]


def with_faults(spec: ClusterSpec, status: Status) -> Status:
    """Add the node faults to a status, and show them as the state of the nodes' agents.

    To the supervisor, the waiting agent of a stopped node is ready.
    """
    try:
        faults = fault_record.read(spec)
    except OSError, ClusterError:  # `describe_faults` reports that
        faults = NodeFaults()
    states = {}
    for node in local_nodes(spec).values():
        if node_faults := faults.of(node.name):
            states[node.process] = _STATE_BY_FAULT[node_faults[-1].kind]
    rows = [row | {"state": states.get(row["name"], row["state"])} for row in status["processes"]]
    entries = json.loads(format_record(faults))["faults"]
    return status | {"processes": rows, "faults": entries}


def format_grpc(access: Mapping[str, str]) -> str:
    """Return the gRPC address and the paths of the credentials, as text."""
    labels = {"address": "gRPC address", "ca": "CA", "cert": "Certificate", "key": "Key"}
    return "\n".join(f"{labels[name] + ':':<14}{access[name]}" for name in access)


def urls(spec: ClusterSpec) -> dict[str, list[str]]:
    """Return the host's URLs of the Ingress controller and each Gateway, as saved by the proxy."""
    try:
        urls_by_name: dict[str, list[str]] = json.loads(
            (spec.data_dir / "proxy" / URLS_FILE).read_text()
        )
    except FileNotFoundError, ValueError:  # none is in use, or a power failure emptied the file
        return {}
    return urls_by_name


def format_urls(urls_by_name: Mapping[str, list[str]]) -> list[str]:
    """Return a line for the Ingress controller and each Gateway."""
    return [f"{name + ':':<13} {' '.join(addresses)}" for name, addresses in urls_by_name.items()]
