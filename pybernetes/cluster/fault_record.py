"""Reads and changes the record of a cluster's node faults; see `component/fault_directory.py`."""

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager

from pybernetes.component import fault_directory
from pybernetes.contracts.node_faults import CONTROL_PLANE, Kind, NodeFaults

from . import run_dir
from .local_nodes import local_nodes
from .spec import ClusterError, ClusterSpec


def read(spec: ClusterSpec) -> NodeFaults:
    """Return the active faults. Raises ClusterError if the record is damaged."""
    try:
        return fault_directory.read(spec.faults)
    except ValueError as error:
        raise ClusterError(str(error)) from error


@contextmanager
def locked(spec: ClusterSpec) -> Iterator[None]:
    """Keep others from changing the faults during a block. Raises ClusterError."""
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


def delete(spec: ClusterSpec) -> None:
    """Forget all faults of a cluster that is stopping, so that a paused agent can exit.

    The cleanup of the agents and the proxy undoes their effects.
    """
    run_dir.remove_marker(spec.faults / fault_directory.RECORD)


def cut_off_agents(spec: ClusterSpec) -> set[str]:
    """Return the process names of the agents that cannot reach the API. Raises ClusterError."""
    faults = read(spec)
    nodes = local_nodes(spec).values()
    return {node.process for node in nodes if faults.is_cut(node.name, CONTROL_PLANE)}


def has_paused_node(spec: ClusterSpec) -> bool:
    """Return whether a user has paused a node. A damaged record counts as none."""
    try:
        faults = read(spec)
    except ClusterError:
        return False
    return any(faults.has(Kind.PAUSE, spec.node_name(number)) for number in spec.node_numbers)


def is_paused_on_purpose(spec: ClusterSpec, process: str) -> bool:
    """Return whether a user has paused a frozen process, by itself or with its node."""
    if run_dir.pause_marker(spec.run, process).exists():
        return True
    try:
        faults = read(spec)
    except ClusterError, OSError:  # the agent's successor will report that
        return False
    nodes = local_nodes(spec).values()
    return any(node.process == process and faults.has(Kind.PAUSE, node.name) for node in nodes)
