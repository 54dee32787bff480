"""Undoes the changes that a cluster's node agents and proxy made to the host.

Each of these programs is run once more, with a flag that makes it clean up and exit. That needs the
cluster's files, and lets the pods stop gracefully. `remains` then kills and removes what is left.

The supervisor normally does this when the cluster stops.
"""

from collections.abc import Callable, Iterable
from pathlib import Path

from pybernetes.linux import process_table
from pybernetes.linux.presence import exists

from . import fault_record, forks, networks, programs, remains, rootless, run_dir
from .children import STOP_BEFORE_PODS
from .errors import with_log_path
from .plan import Process, node_flags, proxy_flags
from .spec import NODES_MAX, ClusterError, ClusterSpec

REMOVE = "--cleanup=true"
"""Makes a node agent kill and remove its pods, and makes the proxy undo its changes."""
STOP = "--stop-pods=true"
"""Makes a node agent stop its pods gracefully."""
KEEP_ADDRESS = "--keep-address=true"
"""Makes a node agent leave its node's IP address in place."""
EXIT_TIMEOUT_S = 2.0
"""How long a process that has just been killed may keep its ports and address ranges."""


def has_pods(spec: ClusterSpec) -> bool:
    """Return whether a runtime still has records of pods."""
    return any(
        any(spec.data_dir.glob(f"nodes/*/{records}/*")) for records in ("pods", "docker", "cri")
    )


def clean(
    spec: ClusterSpec,
    stop_services: Callable[[], None],
    close_inherited: Callable[[], None] = lambda: None,
    remove_pods: bool = False,
    has_networks: bool = True,
) -> None:
    """Stop the pods, and undo the changes to the host. Raises ClusterError with the failures.

    The node agents must have stopped. `stop_services` is called to stop the cluster's remaining
    processes, once no pod needs them. `close_inherited` is called in each forked child, to close
    the descriptors that it inherits.

    `has_networks` is False if another cluster has taken this cluster's CIDRs. The routes and rules
    for them then belong to that cluster, so the proxy's cleanup is skipped.
    """
    proxy = Process("proxy", "pybernetes-proxy", (*proxy_flags(spec), REMOVE), health="")
    flag = REMOVE if remove_pods or exists(spec.run / run_dir.DISCARD_PODS) else STOP
    numbers = range(1, NODES_MAX + 1)
    agents = _agent_processes(spec, numbers, flag)
    # Agents clean up while the other services still serve the pods, or afterwards, or both.
    if flag == REMOVE:  # the pods are killed, so they need no services while they shut down
        while_services_run = []
        after_services_stop = agents
    elif spec.privileged and len(agents) > 1:
        # All pods reach the API server at node 1's IP. So the nodes keep their addresses until
        # every pod has stopped, and a second run removes them.
        while_services_run = _agent_processes(spec, numbers, KEEP_ADDRESS, flag)
        after_services_stop = agents
    else:
        while_services_run = agents
        after_services_stop = []
    try:
        _run_cleanups(spec, while_services_run, close_inherited)
    finally:
        stop_services()
        should_clean_proxy = has_networks and not spec.is_loopback_only
        _run_cleanups(
            spec,
            [*after_services_stop, proxy] if should_clean_proxy else after_services_stop,
            close_inherited,
        )
    if spec.privileged:  # last, because both the agents and the proxy had iptables rules
        from pybernetes.services.proxy.firewall.host_firewall import remove_unused_iptables

        remove_unused_iptables()


def clean_unsupervised(spec: ClusterSpec, grace_s: float, *, remove_pods: bool) -> None:
    """Stop a cluster whose supervisor has died, in the usual order. Raises ClusterError."""

    def stop_services() -> None:
        run_dir.terminate_all(spec.run, grace_s)
        rootless.stop(spec)

    kill_unrecorded_services(spec)
    finish_interrupted_sweep(spec)
    fault_record.delete(spec)
    running = run_dir.running_pids(spec.run)
    # First end the processes that would react to stopping pods, such as agents and controllers.
    run_dir.end(
        (pid for name, pid in running.items() if name.startswith(STOP_BEFORE_PODS)), grace_s
    )
    clean(spec, stop_services, remove_pods=remove_pods, has_networks=not networks.are_taken(spec))


def kill_unrecorded_services(spec: ClusterSpec) -> None:
    """Kill the cluster's own processes that have no pid file. Pods are spared.

    No supervisor may hold the cluster's lock.
    """
    known_pids = set(run_dir.running_pids(spec.run).values())
    # One of them may be a supervisor that has lost its lock file, and restarts the others.
    while unrecorded_pids := remains.service_pids(spec.data_dir) - known_pids:
        run_dir.end(unrecorded_pids, grace_s=0)
        known_pids |= unrecorded_pids  # one that waits for a disk may not have exited
    process_table.wait_for_exiting(EXIT_TIMEOUT_S)


def finish_interrupted_sweep(spec: ClusterSpec) -> None:
    """Kill the pods that a killed `remains.remove` has only stopped. Raises ClusterError.

    A node agent would adopt them as running, and wait for their shims forever.
    """
    if remains.has_stopped_shim(spec.data_dir) and not fault_record.has_paused_node(spec):
        remains.remove(spec.data_dir, keeps_containers=True)


def sweep(spec: ClusterSpec) -> None:
    """Remove what `clean` cannot find, because a file is missing. Raises ClusterError."""
    has_cluster = exists(spec.data_dir / "cluster.json")
    keeps_pods = has_cluster and not exists(spec.run / run_dir.DISCARD_PODS)
    remains.remove(spec.data_dir, keeps_containers=keeps_pods)


def clean_nodes(spec: ClusterSpec, numbers: Iterable[int]) -> None:
    """Remove the pods of these nodes, whose agents have stopped. Raises ClusterError."""
    _run_cleanups(spec, _agent_processes(spec, numbers, REMOVE), close_inherited=lambda: None)


def _run_cleanups(
    spec: ClusterSpec, processes: list[Process], close_inherited: Callable[[], None]
) -> None:
    """Run these processes concurrently, and wait for all. Raises ClusterError if any fails."""
    started = {}
    for process in processes:
        programs.load(process.program)  # imported before the fork, so that the children share it
        log = spec.logs / f"{process.name}.log"

        def run(process: Process = process, log: Path = log) -> int:
            close_inherited()
            rootless.enter(spec, process)  # an agent may need a rootless cluster's namespaces
            return programs.run(process.name, process.program, process.flags, spec.data_dir, log)

        started[forks.fork(run)] = process, log
    failures = []
    for pid, (process, log) in started.items():
        code = forks.wait(pid)
        if code != 0:
            reason = programs.exit_reason(log, code)
            flag = process.flags[-1].removesuffix("=true")  # the last flag is REMOVE or STOP
            failures.append(with_log_path(f"{process.program} {flag}: {reason}", log))
    if failures:
        raise ClusterError("\n".join(failures))


def _agent_processes(spec: ClusterSpec, numbers: Iterable[int], *flags: str) -> list[Process]:
    """Describe an agent process, with extra `flags`, for each of these nodes that has ever run."""
    return [
        Process(
            f"node-{number}", "pybernetes-nodeagent", (*node_flags(spec, number), *flags), health=""
        )
        for number in numbers
        if exists(spec.data_dir / "nodes" / f"node-{number}")
    ]
