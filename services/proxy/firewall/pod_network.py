"""Maintains the host's firewall rules for the pod network, and restores them if they are deleted.

There are three nftables tables of our own, which `core.firewall` builds: one isolates the cluster
from other machines, one does NAT, and one refuses the ports that no Service has. In addition,
`host_firewall` adds the openings, and `host_settings` turns forwarding on.

Like the routes, the tables outlive the process, so pods stay connected while it restarts.
"""

import asyncio
import errno
import json
import os
from collections.abc import Callable, Iterable
from contextlib import suppress
from ipaddress import IPv4Network
from typing import Final

from pybernetes.component.crashes import Fatal
from pybernetes.linux.bridge_filter import BRIDGE_SYSCTLS, lacks_bridge_filter
from pybernetes.linux.files import replace_file
from pybernetes.logs import get_logger
from pybernetes.machinery.host_restrictions import FIREWALL_REPORT, NO_BRIDGE_FILTER, Restriction

from ..config import Config, cluster_networks, has_host_bridge, protected_networks
from ..core import firewall as own_tables
from ..core import nft, openings
from .host_firewall import HostFirewall, modprobe
from .host_settings import HostSettings
from .nftables import NO_NFTABLES_ERRNOS, Nftables, wait_for_foreign_change

CHECK_S: Final = 30.0
"""The interval for polling state that sends no notifications, and for retries."""
PAUSE_S: Final = 0.1
"""The delay after a host firewall change, to batch the changes of a reload."""
UNSUPPORTED_ERRNOS: Final = (*NO_NFTABLES_ERRNOS, errno.ENOENT)
"""The errors of a kernel that lacks nftables, or one of the expressions in a rule."""
NFTABLES_FIX: Final = (
    "run `sudo modprobe -a nf_tables nft_ct` on the host, or start a new cluster without root"
)

log = get_logger("firewall")


class Firewall:
    """The host's rules for one cluster. A rootless cluster has none."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._admitted = own_tables.Admitted()
        self._pods = IPv4Network(config.cluster_cidr)
        self._no_masquerade = tuple(map(IPv4Network, config.no_masquerade))
        self._nftables = Nftables()
        self._extra_service_networks: frozenset[IPv4Network] = frozenset()
        self._host_firewall = HostFirewall(self._pods, config.local_bridge)
        self._host_settings = HostSettings(self._pods)
        self._openings_stale = asyncio.Event()
        self.opened = asyncio.Event()
        """Set after the first attempt to add the cluster's allow rules to the host firewall."""

    async def run(self) -> None:
        """Install the rules, and restore them when they are deleted, until cancelled."""
        is_root = os.geteuid() == 0
        may_load = has_host_bridge(self._config) or (self._config.rootless_network and is_root)
        if may_load and self._lacks_bridge_filter():
            await asyncio.to_thread(_load_bridge_filter)
        async with asyncio.TaskGroup() as tasks:
            if protected_networks(self._config):
                tasks.create_task(self._maintain_isolation())
            if has_host_bridge(self._config):
                consequence = "pods cannot reach other machines, and backends do not see client IPs"
                table = own_tables.nat_table(self._pods)
                tasks.create_task(
                    _maintain_table(self._nftables, table, self._nat_messages, consequence)
                )
                consequence = "a port that a Service lacks can lead to a server of the host"
                table = own_tables.unserved_ports_table(self._pods)
                tasks.create_task(
                    _maintain_table(self._nftables, table, self._unserved_messages, consequence)
                )
                tasks.create_task(self._watch_host())
                tasks.create_task(self._maintain_openings())
                # After the tables, because only they make the kernel load conntrack.
                tasks.create_task(self._host_settings.run())
            else:
                self.opened.set()

    def protect(self, networks: Iterable[IPv4Network]) -> None:
        """Isolate these further Service networks from other machines. Blocks. Raises OSError."""
        extra_networks = frozenset(networks)
        if extra_networks != self._extra_service_networks:
            self._extra_service_networks = extra_networks
            self._openings_stale.set()
            if protected_networks(self._config):
                self._nftables.commit(self._isolation_messages())
            try:
                self._nftables.commit(self._unserved_messages())
            except OSError as error:  # the networks are routed even without this table
                log.warning("cannot refuse the ports that no Service has", error=str(error))

    def admit(self, admitted: own_tables.Admitted) -> None:
        """Let the cluster's other machines in, and no others. Blocks. Raises OSError."""
        is_open_to_peers = protected_networks(self._config) and not self._config.local_bridge
        if is_open_to_peers and admitted != self._admitted:
            previous = self._admitted
            self._admitted = admitted
            try:
                self._nftables.commit(self._isolation_messages())
            except OSError:
                self._admitted = previous  # so that the caller's next attempt is a change again
                raise

    def remove(self) -> None:
        """Delete the rules, and restore the host's settings. Raises OSError."""
        if protected_networks(self._config):
            self._nftables.remove(self._isolation_table())
        if has_host_bridge(self._config):
            # The cluster may have had an API address earlier.
            self._nftables.remove(own_tables.peer_isolation_table(self._pods))
            self._nftables.remove(own_tables.nat_table(self._pods))
            self._nftables.remove(own_tables.unserved_ports_table(self._pods))
            self._report([])  # deletes the saved report
            self._host_settings.release()
            self._host_firewall.remove()

    def _lacks_bridge_filter(self) -> bool:
        return lacks_bridge_filter(has_node_networks=self._config.node_networks is not None)

    def _service_networks(self) -> list[IPv4Network]:
        """Return all networks whose addresses are local because Services may have them."""
        networks = cluster_networks(self._config)
        own_networks = {networks.services, networks.load_balancers or networks.services}
        return sorted({*own_networks, *self._extra_service_networks})

    async def _maintain_isolation(self) -> None:
        """Keep the table that isolates the cluster. Raises Fatal if the kernel cannot have it."""
        await _maintain_table(
            self._nftables,
            self._isolation_table(),
            self._isolation_messages,
            "other machines with a route can reach pods and Services",
            is_required=True,
        )

    def _isolation_table(self) -> str:
        if self._config.local_bridge:
            return own_tables.isolation_table(self._config.local_bridge)
        return own_tables.peer_isolation_table(self._pods)

    def _isolation_messages(self) -> list[nft.Message]:
        networks = (*protected_networks(self._config), *sorted(self._extra_service_networks))
        if self._config.local_bridge:
            return own_tables.isolation(self._config.local_bridge, networks)
        return own_tables.peer_isolation(self._pods, networks, self._admitted)

    def _unserved_messages(self) -> list[nft.Message]:
        return own_tables.unserved_ports(self._pods, self._service_networks())

    def _nat_messages(self) -> list[nft.Message]:
        networks = cluster_networks(self._config)
        # Packets to these networks are not masqueraded. That includes the addresses of load
        # balancers, which a worker machine routes to another machine.
        exempt = [*self._no_masquerade, networks.services]
        if networks.load_balancers:
            exempt.append(networks.load_balancers)
        messages = own_tables.nat(self._pods, exempt, keeps_clients=not self._lacks_bridge_filter())
        table = own_tables.nat_table(self._pods)
        return messages + own_tables.no_ping_chain(table, networks.services)

    async def _watch_host(self) -> None:
        """Wake the tasks that depend on the host's nftables rules, whenever those change."""
        try:
            with self._nftables.notifications() as events:
                while True:
                    await wait_for_foreign_change(events)
                    self._openings_stale.set()
                    self._host_settings.stale.set()
        except OSError as error:
            log.warning("cannot watch the host's firewall", error=str(error), check_s=CHECK_S)

    async def _maintain_openings(self) -> None:
        """Add our rules to the host's firewall, and again after each change, until cancelled."""
        last_error = ""
        reported = None
        while True:
            self._openings_stale.clear()
            desired = openings.required_openings(
                self._pods, self._service_networks(), self._config.local_bridge
            )
            try:
                restrictions = await asyncio.to_thread(self._host_firewall.apply, desired)
                if restrictions != reported:
                    await asyncio.to_thread(self._report, restrictions)
                last_error = ""
                reported = restrictions
            except OSError as error:
                if str(error) != last_error:
                    log.error("the host's firewall may drop the packets of pods", error=str(error))
                last_error = str(error)
            self.opened.set()
            with suppress(TimeoutError):
                async with asyncio.timeout(CHECK_S):
                    await self._openings_stale.wait()
            await asyncio.sleep(PAUSE_S)

    def _report(self, restrictions: list[Restriction]) -> None:
        """Log what the host's firewall still blocks, and save that in the data directory."""
        for restriction in restrictions:
            log.error(restriction.cause, fix=restriction.fix)
        if (directory := self._config.data_dir) is None:
            return
        if restrictions:
            directory.mkdir(parents=True, exist_ok=True, mode=0o700)
            replace_file(
                directory / FIREWALL_REPORT, json.dumps(restrictions).encode(), fsync=False
            )
        elif (directory / FIREWALL_REPORT).exists():
            (directory / FIREWALL_REPORT).unlink()


async def _maintain_table(
    nftables: Nftables,
    table: str,
    build_messages: Callable[[], list[nft.Message]],
    consequence: str,
    *,
    is_required: bool = False,
) -> None:
    """Write a table now and whenever it is missing; after a failure, log the `consequence`.

    If the kernel lacks something for a table that `is_required`, raises Fatal instead.
    """
    last_error = ""
    while True:
        try:
            nftables.commit(build_messages())
            log.info("installed nftables table", table=table)
            last_error = ""
            await nftables.wait_until_missing(table)
        except OSError as error:
            if is_required and error.errno in UNSUPPORTED_ERRNOS:
                cause = f"the kernel lacks nf_tables or its conntrack support ({error.strerror})"
                restriction = Restriction(f"{cause}, so {consequence}", NFTABLES_FIX)
                raise Fatal(str(restriction)) from error
            if str(error) != last_error:
                hint = "this needs CAP_NET_ADMIN, and a kernel with nf_tables and NAT"
                log.error(consequence, error=str(error), hint=hint)
            last_error = str(error)
            await asyncio.sleep(CHECK_S)


def _load_bridge_filter() -> None:
    """Load br_netfilter, with filtering off by default: only our bridges enable it."""
    try:
        modprobe("br_netfilter")
        for setting in BRIDGE_SYSCTLS.glob("bridge-nf-call-*"):
            setting.write_text("0")
    except OSError as error:
        effect = "NetworkPolicies do not separate pods, and backends do not see client IPs"
        log.warning(f"without br_netfilter, {effect}", error=str(error), fix=NO_BRIDGE_FILTER.fix)
