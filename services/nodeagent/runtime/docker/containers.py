"""Creates, removes and finds (by label) a node's containers in a Docker engine."""

import asyncio
from collections.abc import Mapping
from typing import Any

from ...config import Config
from ..protocol import StartError
from .engine import CONFLICT, NOT_FOUND, Docker, DockerError, find
from .trees import NAME, POD, node_labels

CREATE_TIMEOUT_S = 60.0
"""After this timeout the creation is retried, under the same container name."""


class DockerContainers:
    """The containers with this node's labels, including sandboxes."""

    def __init__(self, config: Config, docker: Docker) -> None:
        self._labels = node_labels(config)
        self._docker = docker

    async def list(
        self, labels: Mapping[str, str], *, with_sizes: bool = False
    ) -> list[dict[str, Any]]:
        """List the containers that also have these labels."""
        return await find(self._docker, self._labels | dict(labels), with_sizes=with_sizes)

    async def running_id(self, uid: str, name: str) -> str:
        """Return the ID of the running container `name` in the pod with this uid.

        Raises StartError.
        """
        for entry in await self.list({POD: uid, NAME: name}):
            if entry["State"] == "running":
                return str(entry["Id"])
        raise StartError("ContainerNotRunning", f"container {name} is not running")

    async def show(self, id: str) -> dict[str, Any]:
        """Inspect a container. Raises DockerError."""
        return dict(await self._docker.containers.container(id).show())

    async def create(self, tree: Mapping[str, Any], name: str) -> str:
        """Create and start a container; return its ID. Raises DockerError or TimeoutError."""
        async with asyncio.timeout(CREATE_TIMEOUT_S):
            container = await self._docker.containers.create(dict(tree), name=name)
            await container.start()
            return str(container.id)

    async def remove(self, name: str) -> None:
        """Force-remove a container by ID or name, if it exists."""
        await remove_container(self._docker, name)


async def remove_container(docker: Docker, name: str) -> None:
    """Force-remove a container by ID or name, if it exists, with its anonymous volumes (`v`)."""
    try:
        await docker.containers.container(name).delete(force=True, v=True)
    except DockerError as error:
        if error.status not in (NOT_FOUND, CONFLICT):  # already removed, or being removed
            raise
