"""The Docker client: the connection, our resources in the engine, and the pod network.

This is the only module that imports aiodocker.
"""

import asyncio
import os
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import aiohttp
import orjson
from aiodocker import Docker as Docker
from aiodocker.exceptions import DockerError as DockerError

from pybernetes.linux.netlink import Netlink
from pybernetes.machinery.host_restrictions import Restriction

from ...config import Config
from ..choice import NO_ENGINE, OR_PROCESS
from .trees import CLUSTER, pairs

BAD_REQUEST = 400
NOT_FOUND = 404
CONFLICT = 409
API_VERSION = (1, 45)
"""The API of Docker 26.1, the newest tested version. Later ones drop fields."""
# Polling while another node creates the network.
NETWORK_POLLS = 50
NETWORK_POLL_S = 0.1
UNPROTECTED = {"com.docker.network.bridge.gateway_mode_ipv4": "nat-unprotected"}
"""The network option ("gateway mode") that lets other machines connect to any port of a pod."""
UNPROTECTED_SINCE = 28
"""The first Docker version that by default drops connections from other machines to pods."""


class UnusableEngine(ConnectionError):
    """No engine responds, or the Docker runtime cannot work with the one that does."""

    def __init__(self, restriction: Restriction, *, answered: bool = False) -> None:
        super().__init__(str(restriction))
        self.why = restriction
        """The cause and a fix, for the user."""
        self.answered = answered
        """Whether an engine responded."""


def api_version(version_info: Mapping[str, Any]) -> str:
    """Return the API version closest to the tested one that an engine's `/version` offers."""
    oldest = _parse_version(version_info.get("MinAPIVersion", "1.0"))
    newest = _parse_version(version_info.get("ApiVersion", "1.0"))
    closest = max(oldest, min(newest, API_VERSION))
    return "v{}.{}".format(*closest)


def _parse_version(text: str) -> tuple[int, ...]:
    return tuple(map(int, text.split(".")))


def connect(address: str = "") -> Docker:
    """Return a client of the engine at `address`, by default of the user's.

    Raises UnusableEngine if there is nothing to connect to.
    """
    try:
        # DOCKER_HOST overrides a Docker context, as in the CLI
        docker = Docker(address or os.environ.get("DOCKER_HOST"))
    except (AssertionError, PermissionError) as error:  # aiodocker found no socket
        raise UnusableEngine(NO_ENGINE) from error
    except (DockerError, ImportError, OSError, ValueError) as error:  # ssh:// needs a package
        cause = f"DOCKER_HOST or the Docker context cannot be used: {error}"
        raise UnusableEngine(Restriction(cause, f"correct or unset it, {OR_PROCESS}")) from error
    # aiodocker has found the engine. Its own session has not connected yet, and is replaced.
    docker.session.detach()
    docker.connector = _unlimited_connector(docker)
    # aiohttp's default timeout would end logs, events and waits after five minutes.
    docker.session = aiohttp.ClientSession(
        connector=docker.connector, timeout=aiohttp.ClientTimeout()
    )
    return docker


def _unlimited_connector(docker: Docker) -> aiohttp.BaseConnector:
    """Return a connector to the same engine, without a limit on connections.

    Each followed log holds a connection; at the default of 100, all other calls would wait.
    """
    connector: aiohttp.BaseConnector = docker.connector
    if type(connector) is aiohttp.UnixConnector:
        return aiohttp.UnixConnector(connector.path, limit=0)
    if docker.docker_host.startswith(("tcp://", "http://")):
        return aiohttp.TCPConnector(limit=0)
    return connector  # only aiodocker's own has the settings for TLS or SSH


def address_of(docker: Docker) -> str:
    """Return the engine's address in the form of DOCKER_HOST."""
    return str(docker._connection_info)


async def find(
    docker: Docker, labels: Mapping[str, str], *, with_sizes: bool = False
) -> list[dict[str, Any]]:
    """List all containers with these labels, including exited ones; `with_sizes` is slow."""
    filters = orjson.dumps({"label": pairs(labels)}).decode()
    params = {"all": "1", "filters": filters, "size": str(int(with_sizes))}
    return list(await docker._query_json("containers/json", params=params))


async def ensure_network(docker: Docker, config: Config, major_version: int) -> None:
    """Create the cluster's network if it does not exist.

    `major_version` is Docker's. A network's options cannot be changed, and deleting it deletes the
    bridge. So a network that lacks the option UNPROTECTED is replaced only while no node uses it,
    as after a reboot.
    """
    gateway_option = UNPROTECTED if major_version >= UNPROTECTED_SINCE else {}

    def can_keep(network: Mapping[str, Any] | None) -> bool:
        if network is None or _subnets(network) != [config.cluster_cidr]:
            return False
        has_gateway_option = gateway_option.items() <= (network["Options"] or {}).items()
        return has_gateway_option or _has_nodes(config.bridge)

    network = await _find_network(docker, config.bridge)
    if can_keep(network):
        return
    tree = {
        "Name": config.bridge,
        "Driver": "bridge",
        "IPAM": {"Config": [{"Subnet": config.cluster_cidr}]},
        "Options": {
            "com.docker.network.bridge.name": config.bridge,
            # the proxy handles masquerading
            "com.docker.network.bridge.enable_ip_masquerade": "false",
            **gateway_option,
        },
    }
    try:
        if network is not None:  # by ID: another node may have replaced it already
            await (await docker.networks.get(network["Id"])).delete()
        await docker.networks.create(tree)
    except DockerError as error:
        # Another node may be creating it: its subnet is reserved before it is listed.
        for _ in range(NETWORK_POLLS):
            if can_keep(await _find_network(docker, config.bridge)):
                return
            await asyncio.sleep(NETWORK_POLL_S)
        text = f"docker network {config.bridge} ({config.cluster_cidr}): {error.message}"
        raise OSError(text) from error


async def remove_network(docker: Docker, bridge: str) -> None:
    """Remove the cluster's network, unless pods of other nodes run in it."""
    if any(entry["State"] == "running" for entry in await find(docker, {CLUSTER: bridge})):
        return
    with suppress(DockerError):  # already removed
        await (await docker.networks.get(bridge)).delete()


async def _find_network(docker: Docker, name: str) -> Mapping[str, Any] | None:
    return next((entry for entry in await docker.networks.list() if entry["Name"] == name), None)


def _subnets(network: Mapping[str, Any]) -> list[str]:
    return [part["Subnet"] for part in network["IPAM"]["Config"] or ()]


def _has_nodes(bridge: str) -> bool:
    """Return whether a bridge has a node's address in addition to Docker's."""
    with Netlink() as links:
        index = links.index(bridge)
        return index is not None and len(links.addresses(index)) > 1
