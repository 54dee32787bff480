"""Undoes the changes that a cluster's node agents and proxy made to the host.

Each of these programs is run once more, with a flag that makes it clean up and exit.
"""

from collections.abc import Callable, Iterable
from pathlib import Path

from . import forks, networks, programs, rootless, run_dir
from .children import STOP_BEFORE_PODS
from .errors import with_log_path
from .plan import Process, node_flags, proxy_flags
from .spec import NODES_MAX, ClusterError, ClusterSpec

REMOVE = "--cleanup=true"
STOP = "--stop-pods=true"
KEEP_ADDRESS = "--keep-address=true"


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
    """Stop the pods, and undo the rest. Raises ClusterError with the failures.

    The agents must have stopped. `stop_services` stops the remaining processes, once no pod has a
    use for them. `close_inherited` closes this process's descriptors in a fork. Without
    `has_networks`, the routes and rules for its CIDRs are another cluster's.
    """
    proxy = Process("proxy", "pybernetes-proxy", (*proxy_flags(spec), REMOVE), "")
    flag = REMOVE if remove_pods or (spec.run / run_dir.DISCARD_PODS).exists() else STOP
    numbers = range(1, NODES_MAX + 1)
    agents = _agents(spec, numbers, flag)
    # Agents clean up while the other services still serve the pods, or afterwards, or both.
    if flag == REMOVE:  # a killed pod needs nothing
        with_services = []
        after_services = agents
    elif spec.privileged and len(agents) > 1:
        # All pods reach the API server at node 1's IP. So the nodes keep their addresses until
        # every pod has stopped, and a second run removes them.
        with_services = _agents(spec, numbers, KEEP_ADDRESS, flag)
        after_services = agents
    else:
        with_services = agents
        after_services = []
    try:
        _run_cleanups(spec, with_services, close_inherited)
    finally:
        stop_services()
        has_proxy = has_networks and not spec.is_loopback_only
        _run_cleanups(
            spec, [*after_services, proxy] if has_proxy else after_services, close_inherited
        )
    if spec.privileged:  # last, because both the agents and the proxy had iptables rules
        from pybernetes.services.proxy.firewall.host_firewall import remove_unused_iptables

        remove_unused_iptables()


def clean_unsupervised(spec: ClusterSpec, grace_s: float, *, remove_pods: bool) -> None:
    """Stop what a supervisor has left, in the order that it would have. Raises ClusterError."""

    def stop_services() -> None:
        run_dir.terminate_all(spec.run, grace_s)
        rootless.stop(spec)

    running = run_dir.running_pids(spec.run)
    run_dir.end(
        (pid for name, pid in running.items() if name.startswith(STOP_BEFORE_PODS)), grace_s
    )
    clean(spec, stop_services, remove_pods=remove_pods, has_networks=not networks.are_taken(spec))


def clean_nodes(spec: ClusterSpec, numbers: Iterable[int]) -> None:
    """Remove the pods of these nodes, whose agents have stopped. Raises ClusterError."""
    _run_cleanups(spec, _agents(spec, numbers, REMOVE), lambda: None)


def _run_cleanups(
    spec: ClusterSpec, processes: list[Process], close_inherited: Callable[[], None]
) -> None:
    """Run these processes concurrently, and wait for all. Raises ClusterError if any fails."""
    started = {}
    for process in processes:
        programs.load(process.program)
        log = spec.logs / f"{process.name}.log"

        def run(process: Process = process, log: Path = log) -> int:
            close_inherited()
            rootless.enter(spec, process)
            return programs.run(process.name, process.program, process.flags, spec.data_dir, log)

        started[forks.fork(run)] = process, log
    failures = []
    for pid, (process, log) in started.items():
        code = forks.wait(pid)
        if code != 0:
            reason = programs.exit_reason(log, code)
            flag = process.flags[-1].removesuffix("=true")
            failures.append(with_log_path(f"{process.program} {flag}: {reason}", log))
    if failures:
        raise ClusterError("\n".join(failures))


def _agents(spec: ClusterSpec, numbers: Iterable[int], *flags: str) -> list[Process]:
    """Return the agents of all nodes that ever ran, including removed ones."""
    return [
        Process(f"node-{number}", "pybernetes-nodeagent", (*node_flags(spec, number), *flags), "")
        for number in numbers
        if (spec.data_dir / "nodes" / f"node-{number}").exists()
    ]
