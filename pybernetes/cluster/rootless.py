"""Starts and stops a rootless cluster's holder (see `pybernetes.linux.rootless_network`).

When the supervisor is replaced, the holder keeps running, as pods do.
"""

import gc
import json
import os
from collections.abc import Callable
from contextlib import suppress
from ipaddress import IPv4Interface

from pybernetes.linux import high_ports
from pybernetes.linux.files import replace_file
from pybernetes.linux.process_title import set_process_title
from pybernetes.linux.removal import remove_tree
from pybernetes.linux.rootless_network import FAILURE, SETTINGS, SOCKET, RootlessNetwork

from . import forks, networks, programs, run_dir, titles
from .plan import NETWORK, Process
from .spec import ClusterSpec

READY = b"ready"


def start(spec: ClusterSpec, close_inherited: Callable[[], None]) -> int | None:
    """Return the holder's pid, after starting it if necessary. Raises OSError.

    Returns None if the kernel forbids the namespaces; the reason is in the run directory.
    `close_inherited` closes this process's descriptors in the fork.
    """
    if pid := run_dir.pid_of(spec.run, NETWORK):
        return pid
    # The node agents also run inside the holder's namespaces, in order to be root.
    settings = {"pods": networks.private_pod_cidr(spec), "has_agents": spec.is_rootless_full}
    if spec.has_node_networks:
        settings["nodes"] = spec.pod_cidr
    replace_file(spec.run / SETTINGS, json.dumps(settings).encode(), fsync=False)
    read_end, write_end = os.pipe()
    with open(read_end, "rb") as pipe:
        try:
            gc.freeze()  # so that garbage collection does not copy the pages shared with the fork
            pid = forks.fork(lambda: _run_holder(spec, close_inherited, write_end))
        finally:
            os.close(write_end)
        response = pipe.read()
    if response == READY:
        _forget_failure(spec)
        return pid
    code = forks.wait(pid)
    if not response:  # it crashed or was killed, which is no reason to fall back
        raise ChildProcessError(0, programs.exit_reason(spec.logs / f"{NETWORK}.log", code))
    # The kernel forbids the namespaces, so pods will use the host's network. Ports that they cannot
    # bind there are moved to higher ones, which the files of `high_ports` announce.
    run_dir.forget(spec.run, NETWORK)
    replace_file(spec.run / FAILURE, response)
    (spec.run / high_ports.DIVERTED).mkdir(exist_ok=True)
    if spec.has_private_cluster_ips:
        prefix = spec.service_cidr.removesuffix("0.0/16")
        replace_file(spec.run / high_ports.PRIVATE_PREFIX, prefix.encode(), fsync=False)
    if high_ports.is_needed():
        replace_file(spec.run / high_ports.MARKER, b"", fsync=False)
    return None


def _run_holder(spec: ClusterSpec, close_inherited: Callable[[], None], reply_pipe: int) -> int:
    """In a new fork, create the network and serve it. Write READY or an error to `reply_pipe`."""
    from pybernetes.services.nodeagent.runtime.process import network_holder

    run_dir.write_pid(spec.run, NETWORK, os.getpid())
    close_inherited()
    programs.detach(spec.data_dir, spec.logs / f"{NETWORK}.log")
    host_network = os.readlink("/proc/self/ns/net")
    set_process_title(NETWORK, titles.of(titles.HOLDER, spec.data_dir, [host_network]))
    _, _, prefix_length = spec.pod_cidr.partition("/")
    gateway = IPv4Interface(f"{spec.gateway_ip}/{prefix_length}")
    try:
        listener = network_holder.create(spec.run, spec.bridge, gateway, spec.service_cidr)
    except network_holder.Forbidden as error:
        os.write(reply_pipe, str(error).encode())
        return 1
    os.write(reply_pipe, READY)
    os.close(reply_pipe)
    network_holder.serve(listener, spec.bridge)  # never returns


def running(spec: ClusterSpec) -> tuple[int, RootlessNetwork] | None:
    """Return the holder's pid and its network; None if there is no holder."""
    if not (pid := run_dir.pid_of(spec.run, NETWORK)):
        return None
    network = RootlessNetwork.find(spec.run, spec.pod_cidr, spec.service_cidr)
    return None if network is None else (pid, network)


def pod_cidr(spec: ClusterSpec) -> str:
    """Return the range in which a cluster's pods have their addresses now."""
    holder = running(spec)
    if holder is None:
        return spec.pod_cidr
    _, network = holder
    return str(network.pods)


def enter(spec: ClusterSpec, process: Process) -> None:
    """In a newly forked node agent, join the holder's namespaces if node agents are to run there.

    For any other process, this does nothing.
    """
    if not process.name.startswith("node-") or os.geteuid() == 0:
        return
    holder = running(spec)
    if holder is None:
        return
    holder_pid, network = holder
    if network.has_agents:
        from pybernetes.engine.host import user_namespace

        # If the holder has just died, the supervisor replaces this process too.
        with suppress(FileNotFoundError, ProcessLookupError):
            user_namespace.join(holder_pid)


def reap(pid: int) -> None:
    """Reap a holder that has exited, if this supervisor started it."""
    with suppress(ChildProcessError):
        forks.wait(pid)


def stop(spec: ClusterSpec) -> None:
    """Kill the holder, which destroys the pod network."""
    if pid := run_dir.pid_of(spec.run, NETWORK):
        run_dir.end([pid], grace_s=0)
        reap(pid)
    for name in (SOCKET, SETTINGS):
        run_dir.remove_marker(spec.run / name)
    _forget_failure(spec)
    run_dir.forget(spec.run, NETWORK)


def _forget_failure(spec: ClusterSpec) -> None:
    for name in (FAILURE, high_ports.MARKER, high_ports.PRIVATE_PREFIX):
        run_dir.remove_marker(spec.run / name)
    remove_tree(spec.run / high_ports.DIVERTED)
