"""Moves the hostPath data of a cluster in Docker from its container to its volume.

Up to 0.6.0, the nodes had the container's root, which is lost when the container is replaced. Now
each node has its own root in the volume, and starts with a copy of what pods have created.
"""

from collections.abc import Iterable
from pathlib import PurePosixPath

from pybernetes.cluster.spec import ClusterSpec

from .container import DATA_DIR, VOLUME_DIR, Container
from .engine import docker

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
            root = f"{DATA_DIR}/nodes/node-{number}/host-paths"
            docker("exec", container.name, "mkdir", "-p", root)
            docker("exec", container.name, "cp", "--archive", "--parents", *paths, root)


def added_paths(changes: Iterable[str]) -> list[str]:
    """Return the topmost of the paths that lines of `docker diff` mark as added."""
    added = {PurePosixPath(line.removeprefix("A ")) for line in changes if line.startswith("A /")}
    topmost = (path for path in added if path.parent not in added)
    return sorted(str(path) for path in topmost if _may_be_of_pod(path))


def _may_be_of_pod(path: PurePosixPath) -> bool:
    return "__pycache__" not in path.parts and str(path) not in NOT_OF_PODS
