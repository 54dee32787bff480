"""Starts NetworkPolicy enforcement, and imports its code, once the cluster has a policy."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import suppress
from ipaddress import IPv4Network
from typing import TYPE_CHECKING, Final

from pybernetes.api.networking_v1 import NetworkPolicy
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informer, Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.contracts import policy_table

from ..config import Config, has_host_bridge
from ..firewall.nftables import Nftables
from ..relay.listeners import Listeners
from ..relay.sockets import Network
from ..saved_files import SavedFiles
from ..tasks import first_object

if TYPE_CHECKING:
    from .enforcer import Enforcer

FILE_NAME: Final = "policies.json"
"""The file in which the enforcer saves the policies for the proxy's next run."""


class Policies:
    """Starts the enforcer on demand. Does nothing where pods share the host's network."""

    name = "network policies"

    def __init__(
        self,
        config: Config,
        client: ObjectsClient,
        informers: Informers,
        events: EventRecorder,
        network: Network,
        listeners: Listeners,
        files: SavedFiles,
    ) -> None:
        """Create the enforcer at once if an earlier run had policies, so that they stay in force.

        This does blocking I/O.
        """
        self._policies: Informer[NetworkPolicy] | None = None
        self._enforcer: Enforcer | None = None
        if (nftables := network.nftables) is None:
            return  # nothing can be enforced, and `run` returns at once
        saved_path = None if config.data_dir is None else config.data_dir / FILE_NAME

        def create() -> "Enforcer":
            from .enforcer import Enforcer

            return Enforcer(
                config,
                client,
                informers,
                events,
                network=network,
                listeners=listeners,
                nftables=nftables,
                saved_path=saved_path,
                files=files,
            )

        self._create_enforcer: Callable[[], Enforcer] = create
        self._policies = informers.of(NetworkPolicy)
        client.progress.add(self)
        if (saved_path is not None and saved_path.exists()) or _has_table(nftables, config):
            self._enforcer = create()

    def left(self) -> Iterator[str]:
        """Yield a description of any change that is not enforced yet."""
        if self._enforcer is not None:
            yield from self._enforcer.left()
        elif self._policies is not None and self._policies.list():
            yield "starting"

    async def run(self, routes_synced: asyncio.Event) -> None:
        """Enforce policies until cancelled."""
        if self._policies is None:
            return
        if self._enforcer is None:
            await first_object(self._policies)
            self._enforcer = self._create_enforcer()
        await self._enforcer.run(routes_synced)


def remove(config: Config) -> None:
    """Delete the policies' nftables tables on the host, and the saved policies. Raises OSError."""
    if config.data_dir is not None:
        (config.data_dir / FILE_NAME).unlink(missing_ok=True)
    if has_host_bridge(config):
        nftables = Nftables()
        pod_network = IPv4Network(config.cluster_cidr)
        nftables.remove(policy_table.name(pod_network))
        nftables.remove(policy_table.staging_name(pod_network))


def _has_table(nftables: Nftables, config: Config) -> bool:
    with suppress(OSError):  # without nftables, or permission to use it, no table was created
        return nftables.has_table(policy_table.name(IPv4Network(config.cluster_cidr)))
    return False
