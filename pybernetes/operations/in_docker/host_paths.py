"""Moves the hostPath data of a cluster in Docker from its container to its volume.

Up to 0.6.0, the nodes had the container's root, which is lost when the container is replaced. Now
each node has its own root in the volume, and starts with a copy of what pods have created.
"""

from collections.abc import Iterable
from pathlib import PurePosixPath

from pybernetes.cluster.spec import ClusterSpec

from .container import DATA_DIR, VOLUME_DIR, Container
from .engine import docker

LOGS = "/var/log"
NOT_OF_PODS = (VOLUME_DIR, "/lib/modules", "/usr/lib/modules", "/sbin/docker-init")
"""The mount points that Docker has created."""


def save(container: Container, spec: ClusterSpec) -> None:
    """Stop the container, and copy the paths that were added to its image. Raises ClusterError."""
    if container.inspect() is None:
        return
    container.stop()
    paths = added_paths(docker("diff", container.name).splitlines())
    if not paths:
        return
    with container.started():
        for number in spec.node_numbers:
            node_dir = f"{DATA_DIR}/nodes/node-{number}"
            for path in map(PurePosixPath, paths):
                parent = _place_of(path, node_dir).parent
                script = 'mkdir -p "$1" && cp --archive "$2" "$1"'
                docker("exec", container.name, "sh", "-c", script, "sh", str(parent), str(path))


def _place_of(path: PurePosixPath, node_dir: str) -> PurePosixPath:
    """Return where a node with its own root keeps a path."""
    if path.is_relative_to(LOGS):
        return PurePosixPath(node_dir, "log", path.relative_to(LOGS))
    return PurePosixPath(node_dir, "host-paths", path.relative_to("/"))


def added_paths(changes: Iterable[str]) -> list[str]:
    """Return the topmost of the paths that lines of `docker diff` mark as added."""
    added = {PurePosixPath(line.removeprefix("A ")) for line in changes if line.startswith("A /")}
    topmost = (path for path in added if path.parent not in added)
    return sorted(str(path) for path in topmost if _may_be_of_pod(path))


def _may_be_of_pod(path: PurePosixPath) -> bool:
    return "__pycache__" not in path.parts and str(path) not in NOT_OF_PODS
