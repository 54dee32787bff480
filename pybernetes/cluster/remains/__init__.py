"""Finds and removes what a cluster has on the host, given only the path of its data directory.

The directory may be gone, and any process may have been killed. So nothing here depends on a file
of the cluster. Each *remain* carries a mark of its owner instead (ADR 0051):

    processes    a title that has the path, an ancestor with one, a pod's mounts, or a scope
    mounts       a place among the directories that node agents make for pods
    network      a bridge that is named after the path, and claims on address ranges
    engines      labels with the name of the bridge, whose alias names the engine
    cgroups      a name that derives from the path
    memory       a directory in a tmpfs of the host, whose name derives from the path

A *twin* is another cluster with the same path, in other namespaces. What it may be using stays.

Finding imports nothing slow. Removing calls the code of the service that owns the resource.
"""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from pybernetes.linux import IS_LINUX
from pybernetes.linux.pids import thread_states

from .. import titles
from ..errors import ClusterError
from ..spec import ClusterSpec
from . import marks, processes
from .remain import Remain

PASSES_MAX: Final = 10
"""Limits the passes of a removal. One pass may uncover a mount that another has hidden."""


def exist(data_dir: Path) -> bool:
    """Return whether a cluster has anything on the host."""
    found = processes.find(data_dir)
    return bool(found.own) or any(_resources(data_dir, found))


def find(data_dir: Path) -> list[str]:
    """Describe each thing that a cluster has on the host, such as `process 123 (node-1)`."""
    found = processes.find(data_dir)
    descriptions = [processes.describe(process) for process in found.own]
    return descriptions + [remain.description for remain in _resources(data_dir, found)]


def remove(data_dir: Path, *, keeps_containers: bool = False) -> None:
    """Kill, unmount and delete all of that. Raises ClusterError with what is left.

    The calling process and its ancestors are spared, and no file on disk is deleted. This may be
    interrupted and repeated. With `keeps_containers`, a container engine keeps its stopped
    containers.
    """
    found = processes.kill_all(data_dir)
    failures = [f"{processes.describe(process)}: it cannot be killed" for process in found.own]
    failures += _remove_resources(data_dir, found, keeps_containers=keeps_containers)
    if failures:
        raise ClusterError("\n  ".join((f"cannot remove all remains of {data_dir}:", *failures)))


def service_pids(data_dir: Path) -> set[int]:
    """Return the pids of a cluster's supervisor, services and holder, but not of shims or pods.

    A fork of one of them counts too. The calling process and its ancestors do not.
    """
    return {process.pid for process in processes.find(data_dir).own if process.is_service}


def moved_to(data_dir: Path) -> Path | None:
    """Return the new path of a data directory that was renamed while its services run."""
    for process in processes.find(data_dir).own:
        # Each service runs in the data directory, but a supervisor in the foreground does not.
        if not process.is_service or process.program == titles.SUPERVISOR:
            continue
        place = marks.working_directory(process.pid)
        if place and place != data_dir and os.path.exists(place / "cluster.json"):
            return place
    return None


def has_stopped_shim(data_dir: Path) -> bool:
    """Return whether a signal has stopped a shim, as `remove` does before it kills."""
    shims = [process for process in processes.find(data_dir).own if process.program == titles.SHIM]
    return any("T" in thread_states(shim.pid) for shim in shims)


def data_directories() -> set[Path]:
    """Return the data directories for which this user has processes."""
    return processes.data_directories()


def _remove_resources(
    data_dir: Path, found: processes.Found, *, keeps_containers: bool
) -> list[str]:
    """Remove all remains but the processes; describe those that stay."""
    for _ in range(PASSES_MAX):
        remains = list(_resources(data_dir, found, keeps_containers=keeps_containers))
        failures = []
        for remain in remains:
            try:
                remain.remove()
            except OSError as error:
                failures.append(f"{remain.description}: {error}")
                if remain.needs_later_ones:
                    break
        if failures or not remains:
            return failures
    return [f"{remain.description}: it is still there" for remain in _resources(data_dir, found)]


def _resources(
    data_dir: Path, found: processes.Found, *, keeps_containers: bool = False
) -> Iterator[Remain]:
    """Yield all remains but the processes, in the order for their removal."""
    if not IS_LINUX:
        return
    from . import cgroups, engines, memory, mounts, network

    spec = ClusterSpec(data_dir=data_dir)
    is_supervised = found.is_supervised
    has_network = not found.is_network_shared and network.has_own(spec, is_supervised=is_supervised)
    if has_network:
        yield from engines.find(spec.bridge, keeps_containers=keeps_containers)
    if not found.has_twin:  # a twin may share the cgroups and /dev/shm
        yield from cgroups.find(data_dir)
        yield from memory.find(data_dir)
    if not found.is_directory_shared:
        yield from mounts.find(data_dir)
    if has_network:
        yield from network.find(spec)
