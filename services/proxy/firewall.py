"""Keeps the host's firewall as the pod network needs it; `core.firewall` has the rules.

Like the routes, the tables outlive the process, so pods stay connected while it restarts.
"""

import asyncio
import shutil
import subprocess
from collections.abc import Callable, Iterable
from ipaddress import IPv4Network
from pathlib import Path
from typing import Final

from pybernetes.component.logs import get_logger

from .config import Config, cluster_networks, has_host_bridge, protected_networks
from .core import firewall, nft
from .nftables import Nftables

CHECK_S: Final = 30.0
"""Between two checks of the iptables rules, and two attempts after a failure."""
BRIDGE_SYSCTLS: Final = Path("/proc/sys/net/bridge")
FORWARDING: Final = Path("/proc/sys/net/ipv4/ip_forward")
CLOSE_WAIT: Final = Path("/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_close_wait")
CLOSE_WAIT_S: Final = 3600
"""As kube-proxy sets it. By default, NAT forgets a half-closed connection after a minute."""

log = get_logger("firewall")


class Firewall:
    """The host's rules for one cluster. A rootless cluster has none."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._pods = IPv4Network(config.cluster_cidr)
        self._exempt = tuple(map(IPv4Network, config.no_masquerade))
        self._nftables = Nftables()
        self._further: frozenset[IPv4Network] = frozenset()

    async def run(self) -> None:
        """Install the rules, and restore them when they are deleted, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            if protected_networks(self._config):
                table = firewall.isolation_table(self._config.local_bridge)
                lost = "other machines with a route can reach pods and Services"
                tasks.create_task(_keep(self._nftables, table, self._isolation, lost))
            if has_host_bridge(self._config):
                await asyncio.to_thread(_load_bridge_filter)
                lost = "pods cannot reach other machines, and backends do not see client IPs"
                table = firewall.nat_table(self._pods)
                tasks.create_task(_keep(self._nftables, table, self._nat, lost))
                lost = "the host's firewall may drop the packets of pods"
                tasks.create_task(_repeat(self._accept_forwarding, lost))
                tasks.create_task(_repeat(_set_sysctls, "cannot set a sysctl for pod egress"))

    def protect(self, networks: Iterable[IPv4Network]) -> None:
        """Isolate these networks like the first Service network. Blocks. Raises OSError."""
        further = frozenset(networks)
        if further != self._further and protected_networks(self._config):
            self._further = further
            self._nftables.commit(self._isolation())

    def remove(self) -> None:
        """Delete the rules. Forwarding stays on: others may rely on it by now. Raises OSError."""
        if protected_networks(self._config):
            self._nftables.remove(firewall.isolation_table(self._config.local_bridge))
        if has_host_bridge(self._config):
            self._nftables.remove(firewall.nat_table(self._pods))
            try:
                there = _iptables("-S", "FORWARD")
            except OSError as error:  # then it cannot have added any either
                log.warning("cannot list the iptables rules", error=str(error))
                return
            for rule in _forward_rules(self._pods).keys() & there:
                _iptables("-D", *rule.split()[1:])

    def _isolation(self) -> list[nft.Message]:
        networks = (*protected_networks(self._config), *sorted(self._further))
        return firewall.isolation(self._config.local_bridge, networks, self._exempt)

    def _nat(self) -> list[nft.Message]:
        services, _, load_balancers = cluster_networks(self._config)
        # A worker routes the addresses of gateways to another machine.
        exempt = (*self._exempt, services, *([load_balancers] if load_balancers else ()))
        return firewall.nat(self._pods, exempt, keeps_clients=is_bridge_filtered())

    def _accept_forwarding(self) -> None:
        """Let the host route for pods, even if Docker or ufw made DROP the default."""
        there = _iptables("-S", "FORWARD")
        for rule, command in _forward_rules(self._pods).items():
            if rule not in there:
                _iptables(command, *rule.split()[1:])


async def _keep(
    nftables: Nftables, table: str, messages: Callable[[], list[nft.Message]], consequence: str
) -> None:
    """Write a table now and whenever it is missing, until cancelled."""
    last_error = ""
    while True:
        try:
            nftables.commit(messages())
            log.info("installed nftables table", table=table)
            last_error = ""
            await nftables.missing(table)
        except OSError as error:
            if str(error) != last_error:
                hint = "this needs CAP_NET_ADMIN, and a kernel with nf_tables and NAT"
                log.error(consequence, error=str(error), hint=hint)
            last_error = str(error)
            await asyncio.sleep(CHECK_S)


async def _repeat(step: Callable[[], None], consequence: str) -> None:
    """Call a blocking step regularly, until cancelled: reloading a firewall may undo it."""
    last_error = ""
    while True:
        try:
            await asyncio.to_thread(step)
            last_error = ""
        except OSError as error:
            if str(error) != last_error:
                log.error(consequence, error=str(error))
            last_error = str(error)
        await asyncio.sleep(CHECK_S)


def is_bridge_filtered() -> bool:
    """Return whether the kernel has br_netfilter, which shows pod-to-pod packets to our rules."""
    return BRIDGE_SYSCTLS.exists()


def _load_bridge_filter() -> None:
    """Load br_netfilter for our bridges only: they ask for it, and others stay unfiltered."""
    if is_bridge_filtered():
        return
    try:
        subprocess.run(["modprobe", "br_netfilter"], capture_output=True, check=True)
        for setting in BRIDGE_SYSCTLS.glob("bridge-nf-call-*"):
            setting.write_text("0")
    except (OSError, subprocess.CalledProcessError) as error:
        log.warning("without br_netfilter, backends do not see client IPs", error=str(error))


def _set_sysctls() -> None:
    for path, least in ((FORWARDING, 1), (CLOSE_WAIT, CLOSE_WAIT_S)):
        if int(path.read_text()) < least:
            path.write_text(str(least))


def _forward_rules(pods: IPv4Network) -> dict[str, str]:
    """Return rules as `iptables -S` prints them, and how to add each.

    The host's own rules come before those for traffic to and from the outside.
    """
    return {
        f"-A FORWARD -s {pods} -d {pods} -j ACCEPT": "-I",
        f"-A FORWARD -s {pods} -j ACCEPT": "-A",
        f"-A FORWARD -d {pods} -j ACCEPT": "-A",
    }


def _iptables(*arguments: str) -> list[str]:
    """Return the lines that iptables prints; none if it is not installed. Raises OSError."""
    if (program := shutil.which("iptables")) is None:
        return []
    command = [program, "--wait", *arguments]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise OSError(f"{' '.join(command)}: {done.stderr.strip()}")
    return done.stdout.splitlines()
