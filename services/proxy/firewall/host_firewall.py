"""Opens the host's own firewall for a cluster's packets: iptables, nftables or firewalld.

`core.openings` decides what to change, and this module reads and writes the rules. What cannot be
opened becomes a `Restriction`.

iptables has two variants, "legacy" and "nft".

firewalld lets no other program add rules, so there the pods' bridge is put into the zone `trusted`.
That allows too much, so a table of our own, the *guard*, limits the bridge to the openings.

A chain `denies` if it drops packets by default. All functions here do blocking I/O.
"""

import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import suppress
from ipaddress import IPv4Network
from itertools import groupby
from pathlib import Path
from typing import Final

from pybernetes.logs import get_logger
from pybernetes.machinery.host_restrictions import Restriction

from ..core import kill_switch, nft, nfta, openings
from ..core.openings import ANY_BRIDGE, Chain, Opening
from .nftables import NO_NFTABLES_ERRNOS, Nftables

FIREWALLD: Final = "firewalld"
"""The name of firewalld's table, and the prefix of its temporary tables during a reload."""
LEGACY_TABLES: Final = Path("/proc/thread-self/net/ip_tables_names")
INCOMPATIBLE_TABLE_ERROR: Final = re.compile("is incompatible|Parsing nftables rule failed")
"""Matches the errors of iptables-nft for a table that has rules which only `nft` understands."""
PROGRAM_TIMEOUT_S: Final = 60.0
INTERFACE_NAME_BYTES: Final = 16
BRIDGE_PREFIX: Final = ANY_BRIDGE.removesuffix("+")
"""The start of every cluster's bridge name. ANY_BRIDGE is `pyb+`, where `+` is a wildcard."""

log = get_logger("firewall")


class HostFirewall:
    """The rules of one cluster in the tables of other programs."""

    def __init__(self, pods: IPv4Network, bridge: str) -> None:
        """Take the pod network and its bridge.

        An empty `bridge` stands for any cluster's bridge.
        """
        self._pods = pods
        self._bridge = bridge
        self._nftables = Nftables()
        self._guard_table = f"pybernetes-firewalld-{pods.network_address}"
        self._guard_openings: Sequence[Opening] = ()
        """The openings that the guard table was last written with."""
        self._encoded_pod_network = b"\1\0" + pods.network_address.packed[:2]
        """The bytes by which an encoded nftables rule that names the pod network is recognised.

        They are the attribute type NFTA_DATA_VALUE, followed by the network's first two bytes.
        """

    def apply(self, desired: Sequence[Opening]) -> list[Restriction]:
        """Replace the cluster's rules; return the remaining restrictions. Raises OSError."""
        restrictions, other_chains = self._apply_iptables_variants(filter_chains(), desired)
        for (_, table), group in groupby(other_chains, lambda chain: (chain.family, chain.table)):
            if table == FIREWALLD:
                restrictions += self._apply_firewalld(desired)
            elif not table.startswith(FIREWALLD):
                restrictions += self._apply_nftables([*group], desired)
        if not any(chain.table.startswith(FIREWALLD) for chain in other_chains):
            self._set_guard(())  # without firewalld, the guard is not needed
        return restrictions

    def remove(self) -> None:
        """Delete all our rules. Raises OSError."""
        if failures := self.apply(()):
            raise OSError("; ".join(failure.cause for failure in failures))

    def _apply_iptables_variants(
        self, chains: list[Chain], desired: Sequence[Opening]
    ) -> tuple[list[Restriction], list[Chain]]:
        """Update each variant in use; return the restrictions, and the chains left for nftables."""
        restrictions: list[Restriction] = []
        for variant in _iptables_variants(chains):
            try:
                restrictions += self._apply_iptables(variant, _list_iptables(variant), desired)
            except OSError as error:
                if INCOMPATIBLE_TABLE_ERROR.search(str(error)):
                    # iptables cannot read its own table, so keep its chains in the list, to be
                    # changed through nftables. That is a last resort, because rules written that
                    # way would break a working iptables.
                    continue
                has_denying_chain = any(chain.is_iptables and chain.denies for chain in chains)
                if desired and (variant == "legacy" or has_denying_chain):
                    cause = f"cannot open the host's iptables-{variant} rules for pods: {error}"
                    restrictions.append(
                        Restriction(cause, "install iptables where the cluster runs")
                    )
            if variant == "nft":  # these chains are done
                chains = [chain for chain in chains if not chain.is_iptables]
        return restrictions, chains

    def _apply_iptables(
        self, variant: str, listing: Sequence[str], desired: Sequence[Opening]
    ) -> Iterator[Restriction]:
        """Update our rules in one variant, whose `iptables -S` is `listing`; yield what failed."""
        if desired and (restriction := self._kill_switch_restriction(variant, listing)):
            yield restriction
        for chain in (*openings.HOOKS, "DOCKER", "DOCKER-USER"):
            if commands := openings.iptables_changes(listing, chain, self._pods, desired):
                script = "\n".join(("*filter", *commands, "COMMIT\n"))
                try:
                    _run(f"{_iptables_program(variant)}-restore", "-w", "--noflush", stdin=script)
                    log.info("changed iptables rules", chain=chain)
                except OSError as error:
                    rules = self._manual_iptables_rules(chain)
                    is_fixed_by_user = all(f"-A {rule}" in listing for rule in rules)
                    if not desired or not is_fixed_by_user:
                        fix = " && ".join(f"sudo iptables-{variant} -I {rule}" for rule in rules)
                        yield Restriction(f"cannot change the iptables chain {chain}: {error}", fix)

    def _manual_iptables_rules(self, chain: str) -> list[str]:
        """Return the rules with which a user opens a chain, such as `INPUT -i pyb+ -j ACCEPT`."""
        flags = {"INPUT": ["-i"], "FORWARD": ["-i", "-o"]}.get(chain, ["-o"])
        interface = self._bridge or ANY_BRIDGE
        return [f"{chain} {flag} {interface} -j ACCEPT" for flag in flags]

    def _kill_switch_restriction(self, variant: str, listing: Sequence[str]) -> Restriction | None:
        """Return the restriction if a kill switch leaves pods no way out."""
        denied_by_interface = kill_switch.denied_interfaces(listing)
        denies_by_default = kill_switch.ANY_INTERFACE in denied_by_interface
        has_open_interface = not all(denied_by_interface.values())
        if not denies_by_default or has_open_interface:
            return None
        if openings.allows_egress(listing, self._pods, self._bridge):
            return None
        chain = openings.egress_chain(listing, self._bridge)
        fix = f"sudo iptables-{variant} -I {chain} -i {self._bridge or ANY_BRIDGE} -j ACCEPT"
        if chain == "FORWARD" and "-N ufw-user-forward" in listing:
            fix = f"sudo ufw route allow from {self._pods}"
        cause = "iptables denies the host's outgoing connections, so pods cannot reach the outside"
        return Restriction(cause, fix)

    def _apply_nftables(
        self, chains: Sequence[Chain], desired: Sequence[Opening]
    ) -> Iterator[Restriction]:
        """Update our rules in the chains of one table; yield a restriction if it stays closed."""
        any_chain = chains[0]  # all have the same table and family
        denying = [chain for chain in chains if chain.denies]
        script = "; ".join(openings.manual_rules(denying, self._bridge))
        cause = ""
        fix = f"sudo nft {shlex.quote(script)}"
        is_kill_switch = any(chain.hook == nft.OUTPUT for chain in denying)
        if is_kill_switch and desired:  # pods must not bypass the host's own egress restrictions
            cause = "is left unchanged because it also restricts the host's own connections"
        allowed = () if is_kill_switch else desired
        changes = [
            message
            for chain in chains
            for message in openings.nftables_changes(chain, self._pods, allowed)
        ]
        if changes:
            try:
                self._nftables.commit(changes, any_chain.family)
                log.info("changed nftables rules", table=any_chain.table_name)
            except OSError as error:
                if not desired:
                    raise
                cause = f"cannot be changed ({error.strerror})"
                if isinstance(error, PermissionError):
                    cause = "can be changed only by the program that owns it"
                    fix = f"add these rules to that program's configuration: {script}"
        if cause and not self._is_opened_by_user(any_chain):
            name = f"the nftables table {any_chain.table_name}"
            yield Restriction(f"{name} drops the packets of pods, and {cause}", fix)

    def _is_opened_by_user(self, chain: Chain) -> bool:
        """Whether a chain's table names the pod network or the bridge, which counts as open."""
        patterns = (self._encoded_pod_network, (self._bridge or BRIDGE_PREFIX).encode())
        return any(self._nftables.mentions(chain.family, chain.table, *patterns))

    def _apply_firewalld(self, desired: Sequence[Opening]) -> Iterator[Restriction]:
        """Put the bridge into the zone `trusted`, unless it or the pod network has a zone already.

        The bridge is added as the pattern `NAME+`, which does not conflict with the zone that
        Docker gives its bridges. Without `desired` openings, it is removed again.
        """
        # Infer the zones by searching firewalld's encoded rules. Our pattern `NAME+` is encoded as
        # the bare name, while an exact interface name is padded with NULs. `mentions` returns one
        # boolean for each byte string.
        name = (self._bridge or BRIDGE_PREFIX).encode()
        name_as_pattern = nft.encode({nfta.DATA_VALUE: name})
        exact_name = nft.encode({nfta.DATA_VALUE: name.ljust(INTERFACE_NAME_BYTES, b"\0")})
        is_trusted, bridge_has_zone, pods_have_zone = self._nftables.mentions(
            nft.INET, FIREWALLD, name_as_pattern, exact_name, self._encoded_pod_network
        )
        should_open = bool(desired) and not bridge_has_zone and not pods_have_zone
        should_add = should_open and not is_trusted
        should_remove = is_trusted and not desired
        try:
            self._set_guard(desired if should_open else ())
            if should_add or should_remove:
                option = f"--{'add' if desired else 'remove'}-interface={name.decode()}+"
                _run("firewall-cmd", "--zone=trusted", option)
                log.info("changed firewalld's zone trusted", option=option)
        except OSError as error:
            fix = f"sudo firewall-cmd --permanent --zone=trusted --add-source={self._pods}"
            cause = f"cannot change firewalld's zone for the packets of pods: {error}"
            yield Restriction(cause, f"{fix} && sudo firewall-cmd --reload")

    def _set_guard(self, desired: Sequence[Opening]) -> None:
        """Write our table that limits a trusted bridge to the openings; with none, delete it."""
        exists = self._nftables.has_table(self._guard_table)
        is_current = exists and desired == self._guard_openings
        if desired and not is_current:
            self._nftables.commit(openings.guard(self._guard_table, self._pods, desired))
        elif exists and not desired:
            self._nftables.remove(self._guard_table)
        self._guard_openings = desired


def active() -> list[str]:
    """Return the names of the firewalls that deny by default. Raises PermissionError."""
    chains = filter_chains()
    names = []
    if "legacy" in _iptables_variants(chains) and any(
        line.endswith(" DROP") for line in _list_iptables("legacy")
    ):
        names.append("iptables-legacy")
    for chain in chains:
        if not chain.denies:
            continue
        if chain.is_iptables:
            is_ufw = any(b"ufw-before-" in rule.expressions for rule in chain.rules)
            names.append("ufw" if is_ufw else "iptables")
        else:
            is_firewalld = chain.table.startswith(FIREWALLD)
            names.append(FIREWALLD if is_firewalld else f"nftables table {chain.table_name}")
    return sorted(set(names))


def remove_unused_iptables() -> None:
    """Delete the table that iptables created for a FORWARD rule, if nothing else is in it."""
    table: nft.Attributes = {nfta.TABLE_NAME: "filter"}
    chain: nft.Attributes = {nfta.CHAIN_TABLE: "filter", nfta.CHAIN_NAME: "FORWARD"}
    deletions = [(nft.DELETE_CHAIN, nft.IF_EMPTY, chain), (nft.DELETE_TABLE, nft.IF_EMPTY, table)]
    empty_chain = Chain(nft.IPV4, "filter", "FORWARD", nft.FORWARD, has_drop_policy=False, rules=())
    try:
        if empty_chain in filter_chains():
            Nftables().commit(deletions)
    except OSError as error:  # EBUSY: it has other chains
        log.debug("the table ip filter stays", error=str(error))


def filter_chains() -> list[Chain]:
    """Return the host's base chains; none if the kernel lacks nftables. Raises OSError."""
    try:
        return Nftables().filter_chains()
    except OSError as error:
        if error.errno not in NO_NFTABLES_ERRNOS:
            raise
        return []


def modprobe(*arguments: str) -> None:
    """Run modprobe, which may not be on the PATH. Raises OSError."""
    _run("modprobe", *arguments)


def _iptables_variants(chains: Sequence[Chain]) -> Iterator[str]:
    """Yield the variants of iptables that have a filter table."""
    with suppress(FileNotFoundError, PermissionError):  # no such module, or a user namespace
        if "filter" in LEGACY_TABLES.read_text().split():
            yield "legacy"
    if any(chain.is_iptables for chain in chains):
        yield "nft"


def _list_iptables(variant: str) -> list[str]:
    return _run(_iptables_program(variant), "-w", "-S").splitlines()


def _iptables_program(variant: str) -> str:
    return f"iptables-{variant}" if _find_program(f"iptables-{variant}") else "iptables"


def _find_program(program: str) -> str | None:
    return shutil.which(program, path=os.pathsep.join((*os.get_exec_path(), "/usr/sbin", "/sbin")))


def _run(program: str, *arguments: str, stdin: str = "") -> str:
    """Run a program and return its stdout. Raises OSError."""
    if (path := _find_program(program)) is None:
        raise OSError(f"{program} is not installed")
    try:
        result = subprocess.run(
            [path, *arguments],
            input=stdin,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=PROGRAM_TIMEOUT_S,
            check=False,
        )
    except subprocess.TimeoutExpired as error:
        raise OSError(f"{program} did not finish within {PROGRAM_TIMEOUT_S:.0f} s") from error
    if result.returncode:
        raise OSError(f"{program}: {' '.join(result.stderr.split()).removesuffix('.')}")
    return result.stdout
