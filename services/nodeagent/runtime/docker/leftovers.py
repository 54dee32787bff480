"""Ends the containers of a cluster whose node agents have lost their files."""

import aiohttp

from ..detect import START_TIMEOUT_S
from .containers import remove_container
from .detection import require_engine
from .engine import CONFLICT, NOT_FOUND, Docker, DockerError, connect, find, remove_network
from .trees import CLUSTER


async def remove(bridge: str, address: str, *, keeps_containers: bool) -> None:
    """Kill or remove the containers of the cluster with this bridge, and remove its network.

    Raises ConnectionError if the engine does not respond, and OSError.
    """
    async with connect(address) as docker:
        await require_engine(docker, START_TIMEOUT_S)
        try:
            for entry in await find(docker, {CLUSTER: bridge}):
                if keeps_containers:
                    await _kill(docker, entry["Id"])
                else:
                    await remove_container(docker, entry["Id"])
            await remove_network(docker, bridge)
        except (DockerError, aiohttp.ClientError) as error:
            raise OSError(f"Docker: {error}") from error


async def _kill(docker: Docker, container_id: str) -> None:
    try:
        await docker.containers.container(container_id).kill()
    except DockerError as error:
        if error.status not in (NOT_FOUND, CONFLICT):  # it is gone, or does not run
            raise
