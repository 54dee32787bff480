"""Computes the rules that let a cluster's packets through the host's own firewall, such as ufw.

Such a rule is an *opening*. `firewall/host_firewall.py` lists the host's rules, asks
`iptables_changes` or `nftables_changes` what to change, and applies the result.

A packet must pass every base chain of its hook, so an accept in our own table does not override a
drop in another. Openings are therefore inserted into the host's chains that deny by default. Each
has a *tag*: a comment that identifies its cluster and its content.
For example, this opening lets the host reach the pods:

    -A OUTPUT -d 10.244.0.0/16 -o pyb0 -m comment --comment pybernetes-10-244-0-0-<hash> -j ACCEPT

A chain ends up in this order: our openings, the host's rules, our `is_last` openings, and the
host's final *catch-all* rules, which log or deny whatever is left.

Pods' packets are forwarded, so they never meet a kill switch (see `kill_switch`). While there is
one, further rules of ours drop their connections to the outside.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from ipaddress import IPv4Network
from itertools import takewhile
from typing import Final, NamedTuple
from zlib import crc32

from . import kill_switch, nft, nfta

HOOKS: Final = {"INPUT": nft.INPUT, "FORWARD": nft.FORWARD, "OUTPUT": nft.OUTPUT}
ANY_BRIDGE: Final = "pyb+"
"""The bridges and VXLAN devices of all clusters, in iptables' notation."""
ICMP_PROTOCOL: Final = 1

_TAG: Final = re.compile(r"pybernetes(-\d+){4}-[0-9a-f]{8}")
_UNCONDITIONAL: Final = r"-A \S+( -m (comment|limit) .*)? -j "
"""Matches a rule up to its target, if it has no match or begins with a comment or rate limit."""
_DENY_ALL_RULE: Final = re.compile(_UNCONDITIONAL + r"(DROP|REJECT)\b")
"""Matches an iptables rule that denies every packet."""
_CATCH_ALL_RULE: Final = re.compile(
    _UNCONDITIONAL + r"(DROP|REJECT|RETURN$|LOG|ufw-(after-logging|reject|track))\b"
)
"""Matches the catch-all rules that typically end a chain: they log, deny or return."""
_DOCKER_DENY_RULE: Final = re.compile(r"-A DOCKER ! -i pyb\w+ -o pyb\w+ -j DROP")
"""Matches the drop rule that Docker 28+ adds for a network in the default gateway mode."""
_ENCODED_DROP: Final = nft.encode({nfta.VERDICT_CODE: nft.DROP})
_COMMENT_TYPE: Final = 0
"""Marks a comment in the user data of an nftables rule."""


class Opening(NamedTuple):
    """A rule that accepts packets. A field that is not set matches all."""

    hook: int
    source: IPv4Network | None = None
    destination: IPv4Network | None = None
    interface_in: str = ""
    interface_out: str = ""
    socket: str = ""
    """`bound` matches a local socket that is bound to one address, as the cluster's are, and most
    of the host's servers are not. `transparent` matches a listener on an external IP."""
    is_last: bool = False
    """Whether the host's own rules come first."""
    drops: bool = False
    """Whether it drops the connections from `source` to the outside instead. Only for iptables."""
    is_untracked: bool = False
    """Whether it matches only packets that conntrack ignores, such as the relay's released SYNs."""

    @property
    def iptables(self) -> str:
        """The matches as arguments of iptables."""
        options = {
            "-s": self.source,
            "-d": self.destination,
            "-i": self.interface_in,
            "-o": self.interface_out,
        }
        words = [f"{flag} {value}" for flag, value in options.items() if value]
        if self.drops:
            outside = "" if self.interface_out else f" ! -o {ANY_BRIDGE}"
            words.append(f"! -d {self.source}{outside} -m conntrack --ctdir ORIGINAL")
        if self.is_untracked:
            words.append("-m conntrack --ctstate UNTRACKED")
        if self.socket == "bound":
            words.append("-m socket")
        elif self.socket == "transparent":
            words.append("-m socket --transparent")
        return " ".join(words)

    @property
    def expressions(self) -> bytes:
        """The matches as nftables expressions."""
        parts = []
        for key, name in (
            (nft.META_IIFNAME, self.interface_in),
            (nft.META_OIFNAME, self.interface_out),
        ):
            if name:
                # Without its final NUL, a name is compared as a prefix.
                value = name[:-1] if name.endswith("+") else name + "\0"
                parts.append(nft.meta(key) + nft.compare(value.encode()))
        if self.source:
            parts.append(nft.source() + nft.within(self.source))
        if self.destination:
            parts.append(nft.destination() + nft.within(self.destination))
        if self.is_untracked:
            parts.append(nft.conntrack_state(nft.CT_UNTRACKED))
        if self.socket == "bound":
            parts.append(nft.socket_is(nft.SOCKET_WILDCARD, value=False))
        if self.socket == "transparent":
            parts.append(nft.socket_is(nft.SOCKET_TRANSPARENT, value=True))
        return b"".join(parts)


class Rule(NamedTuple):
    """An nftables rule as the kernel lists it."""

    handle: bytes
    expressions: bytes
    user_data: bytes

    @property
    def denies(self) -> bool:
        """Whether it drops or rejects every packet."""
        return self._actions() in ({b"reject"}, {b"drop"})

    @property
    def is_catch_all(self) -> bool:
        """Whether it only counts, logs or denies."""
        return self._actions() <= {b"reject", b"drop", b"limit"}

    def _actions(self) -> set[bytes]:
        """Return the names of the rule's expressions, except those that only count or log."""
        names = set()
        for _, element in nft.decode(self.expressions):
            parts = dict(nft.decode(element))
            name = parts[nfta.EXPR_NAME].rstrip(b"\0")
            is_drop = name == b"immediate" and parts[nfta.EXPR_DATA].endswith(_ENCODED_DROP)
            names.add(b"drop" if is_drop else name)
        return names - {b"counter", b"log"}


class Chain(NamedTuple):
    """An nftables base chain of the type `filter`."""

    family: int
    table: str
    name: str
    hook: int
    has_drop_policy: bool
    rules: tuple[Rule, ...]

    @property
    def denies(self) -> bool:
        """Whether it denies by default, on a hook that we have rules for."""
        denies = self.has_drop_policy or any(rule.denies for rule in self.rules)
        return denies and self.hook in HOOKS.values()

    @property
    def is_iptables(self) -> bool:
        """Whether it looks like a chain of iptables-nft."""
        return (self.family, self.table) == (nft.IPV4, "filter") and self.name in HOOKS

    @property
    def table_name(self) -> str:
        """The table as `nft` names it."""
        return f"{nft.FAMILIES[self.family]} {self.table}"


def required_openings(
    pods: IPv4Network, service_networks: Iterable[IPv4Network], bridge: str
) -> list[Opening]:
    """Return the openings of a cluster whose servers listen in the pod and Service networks.

    Without a `bridge`, the cluster is open to other machines, whose pods arrive on any interface.
    """
    interface = bridge or ANY_BRIDGE
    return [
        # From pods to the cluster's own servers on this host.
        Opening(nft.INPUT, source=pods, destination=pods, interface_in=bridge, socket="bound"),
        *(
            Opening(
                nft.INPUT, source=pods, destination=network, interface_in=interface, socket="bound"
            )
            for network in service_networks
        ),
        Opening(nft.INPUT, source=pods, interface_in=interface, socket="transparent"),
        # Between pods, from pods to the outside, and from the outside to pods.
        Opening(nft.FORWARD, source=pods, destination=pods, interface_in=bridge),
        Opening(nft.FORWARD, source=pods, interface_in=bridge, is_last=True),
        Opening(nft.FORWARD, destination=pods, interface_out=bridge, is_last=True),
        # From this host to pods.
        Opening(nft.OUTPUT, destination=pods, interface_out=bridge),
        # A released SYN for an external IP, which a kill switch would take for one to the outside.
        Opening(nft.OUTPUT, interface_out="lo", is_untracked=True),
    ]


def egress_chain(listing: Sequence[str], bridge: str) -> str:
    """Return the chain that decides on pods' egress. Docker accepts it before FORWARD ends."""
    to_docker = re.compile(rf"-A \S+ -o {re.escape(bridge) or 'pyb[^ ]+'} -j DOCKER")
    is_docker = "-N DOCKER-USER" in listing and any(map(to_docker.fullmatch, listing))
    return "DOCKER-USER" if is_docker else "FORWARD"


def allows_egress(listing: Sequence[str], pods: IPv4Network, bridge: str) -> bool:
    """Return whether a rule of the host lets pods pass its kill switch."""
    chain = egress_chain(listing, bridge).replace("FORWARD", "(FORWARD|ufw-user-forward)")
    sources = "|".join(map(re.escape, (f"-s {pods}", f"-i {ANY_BRIDGE}", f"-i {bridge}")))
    # For example, `-A FORWARD -s 10.244.0.0/16 -j ACCEPT`. A rule for packets to our own bridges
    # (`-o pyb...`) does not count.
    rule = re.compile(rf"-A {chain} ({sources}) (?!-o pyb)(.* )?-j ACCEPT")
    return any(rule.fullmatch(line) and not _find_tag(line) for line in listing)


def _egress_limits(
    listing: Sequence[str], pods: IPv4Network, openings: Sequence[Opening]
) -> list[Opening]:
    """Return the rules that apply a kill switch to pods, in reverse order of evaluation."""
    denied_by_interface = kill_switch.denied_interfaces(listing) if openings else {}
    if not denied_by_interface:
        return []
    limits = [
        Opening(nft.FORWARD, source=pods, interface_out=name.lstrip("+"), is_last=True, drops=drops)
        for name, drops in denied_by_interface.items()
    ]
    # The cluster's own networks stay open: a worker routes gateways' addresses to another machine.
    local_networks = {
        opening.destination
        for opening in openings
        if opening.hook == nft.INPUT and opening.destination
    }
    for network in sorted(local_networks - {pods}):
        limits.append(Opening(nft.FORWARD, source=pods, destination=network, is_last=True))
    return limits


def iptables_changes(
    listing: Sequence[str], chain: str, pods: IPv4Network, openings: Sequence[Opening]
) -> list[str]:
    """Return the iptables commands that give a chain its openings; none if it is up to date."""
    chain_lines = [line for line in listing if line.startswith(f"-A {chain} ")]
    our_prefix = _tag_prefix(pods)
    # Earlier releases wrote these rules without a tag.
    legacy_matches = (f"-s {pods}", f"-d {pods}", f"-s {pods} -d {pods}")
    legacy_lines = [f"-A FORWARD {match} -j ACCEPT" for match in legacy_matches]
    # One tag for each line; it is empty for a rule of the host.
    tags = [our_prefix if line in legacy_lines else _find_tag(line) for line in chain_lines]
    our_lines = [
        line for line, tag in zip(chain_lines, tags, strict=True) if tag.startswith(our_prefix)
    ]

    desired, are_needed = _openings_for_chain(listing, chain, chain_lines, pods, openings)
    # Rules that we have written stay while a chain is open, as it is during `ufw reload`.
    if not are_needed and not our_lines:
        desired = []
    catch_all_index = _catch_all_index(
        tags, [bool(_CATCH_ALL_RULE.match(line)) for line in chain_lines]
    )
    is_shadowed = (
        chain == "OUTPUT"
        and bool(desired)
        and _denies_above_our_rules(listing, chain_lines, our_lines)
    )
    if _is_up_to_date(tags, catch_all_index, pods, desired) and not is_shadowed:
        return []

    commands = ["-D" + line.removeprefix("-A") for line in our_lines]
    # Positions count from 1. The `is_last` rules are inserted first, because each insertion at the
    # top would shift `last_position`.
    foreign_tags_above = [tag for tag in tags[:catch_all_index] if not tag.startswith(our_prefix)]
    last_position = 1 + len(foreign_tags_above)
    last_openings = [opening for opening in desired if opening.is_last]
    top_openings = [opening for opening in desired if not opening.is_last]
    for opening in (*last_openings, *top_openings):
        position = last_position if opening.is_last else 1
        rule = f"{opening.iptables} -m comment --comment {_format_tag(pods, opening)}"
        target = "DROP" if opening.drops else "ACCEPT"
        commands.append(f"-I {chain} {position} {rule} -j {target}")
    return commands


def _openings_for_chain(
    listing: Sequence[str],
    chain: str,
    chain_lines: Sequence[str],
    pods: IPv4Network,
    openings: Sequence[Opening],
) -> tuple[list[Opening], bool]:
    """Return the openings that belong in a chain, and whether it needs them."""
    if chain == "DOCKER":
        to_pods = [
            opening._replace(is_last=False)
            for opening in openings
            if opening.is_last and opening.destination and not opening.interface_out
        ]
        return to_pods, any(map(_DOCKER_DENY_RULE.match, chain_lines))
    if chain == "DOCKER-USER":
        bridges = (opening.interface_in for opening in openings if opening.hook == nft.FORWARD)
        if egress_chain(listing, next(bridges, "")) != chain:
            return [], False
        return _egress_limits(listing, pods, openings), True
    desired = [opening for opening in openings if opening.hook == HOOKS[chain]]
    denies_by_default = f"-P {chain} DROP" in listing or any(map(_DENY_ALL_RULE.match, chain_lines))
    if chain == "INPUT":
        return desired, denies_by_default
    limits = _egress_limits(listing, pods, openings)
    if chain == "OUTPUT":
        return desired, denies_by_default or bool(limits)
    only_accepts = all(line.endswith(" -j ACCEPT") for line in chain_lines)
    return desired + limits, denies_by_default or bool(limits) or not only_accepts


def _denies_above_our_rules(
    listing: Sequence[str], chain_lines: Sequence[str], our_lines: Sequence[str]
) -> bool:
    """Return whether OUTPUT denies packets to pods above our rules."""
    above_ours = takewhile(lambda line: line not in our_lines, chain_lines)
    other_chains = (line for line in listing if not line.startswith("-A OUTPUT "))
    return kill_switch.is_denied_by_rule([*above_ours, *other_chains], ANY_BRIDGE)


def nftables_changes(
    chain: Chain, pods: IPv4Network, openings: Sequence[Opening]
) -> list[nft.Message]:
    """Return the messages that give a chain its `openings`."""
    desired = [opening for opening in openings if opening.hook == chain.hook and chain.denies]
    tags = [_find_tag(rule.user_data.decode(errors="replace")) for rule in chain.rules]
    catch_all_index = _catch_all_index(tags, [rule.is_catch_all for rule in chain.rules])
    if _is_up_to_date(tags, catch_all_index, pods, desired):
        return []
    location: nft.Attributes = {nfta.RULE_TABLE: chain.table, nfta.RULE_CHAIN: chain.name}
    messages: list[nft.Message] = [
        (nft.DELETE_RULE, 0, location | {nfta.RULE_HANDLE: rule.handle})
        for rule, tag in zip(chain.rules, tags, strict=True)
        if tag.startswith(_tag_prefix(pods))
    ]
    # In a table of the family `ip`, this match would crash `nft list`.
    is_ipv4 = nft.meta(nft.META_NFPROTO) + nft.compare(bytes([nft.IPV4]))
    family_match = is_ipv4 if chain.family == nft.INET else b""
    for opening in desired:
        comment = _format_tag(pods, opening).encode() + b"\0"
        flags = nft.CREATE  # without a position or APPEND, the rule goes to the top
        content = location | {nfta.RULE_USERDATA: bytes([_COMMENT_TYPE, len(comment)]) + comment}
        content[nfta.RULE_EXPRESSIONS] = (
            family_match + opening.expressions + nft.verdict(nft.ACCEPT)
        )
        if opening.is_last and catch_all_index < len(tags):
            content[nfta.RULE_POSITION] = chain.rules[catch_all_index].handle
        elif opening.is_last:
            flags |= nft.APPEND
        messages.append((nft.NEW_RULE, flags, content))
    return messages


def guard(table: str, pods: IPv4Network, openings: Iterable[Opening]) -> list[nft.Message]:
    """Return the messages that create a table which limits pods' access to this host.

    It is needed where firewalld trusts the pods' bridge. It lets only replies, ICMP and the INPUT
    `openings` through.
    """
    accept = nft.verdict(nft.ACCEPT)
    inputs = [opening for opening in openings if opening.hook == nft.INPUT]
    bridge = inputs[0].interface_in
    if bridge:
        from_pods = Opening(nft.INPUT, interface_in=bridge)
    else:
        from_pods = Opening(nft.INPUT, source=pods, interface_in=ANY_BRIDGE)
    rules = [
        nft.conntrack_state(nft.CT_ESTABLISHED | nft.CT_RELATED) + accept,
        nft.protocol(ICMP_PROTOCOL) + accept,
        *(opening.expressions + accept for opening in inputs),
        from_pods.expressions + nft.verdict(nft.DROP),
    ]
    chain = nft.base_chain(table, "input", "filter", nft.INPUT, nft.PRIORITY_FILTER, rules)
    return [*nft.empty_table(table), *chain]


def manual_rules(chains: Iterable[Chain], bridge: str) -> Iterator[str]:
    """Yield the `nft` commands with which a user opens chains for a bridge."""
    keys = {nft.INPUT: ["iifname"], nft.FORWARD: ["iifname", "oifname"], nft.OUTPUT: ["oifname"]}
    name = (bridge or ANY_BRIDGE).replace("+", "*")
    for chain in chains:
        for key in keys[chain.hook]:
            yield f'insert rule {chain.table_name} {chain.name} {key} "{name}" accept'


def _tag_prefix(pods: IPv4Network) -> str:
    return f"pybernetes-{pods.network_address}-".replace(".", "-")


def _format_tag(pods: IPv4Network, opening: Opening) -> str:
    return f"{_tag_prefix(pods)}{crc32(opening.iptables.encode()):08x}"


def _find_tag(text: str) -> str:
    """Return the comment of any cluster's rule; empty for a rule of the host."""
    return match[0] if (match := _TAG.search(text)) else ""


def _catch_all_index(tags: Sequence[str], is_catch_all: Sequence[bool]) -> int:
    """Return the index of a chain's trailing catch-all rules, which log or deny."""
    host_rules = [index for index, tag in enumerate(tags) if not tag]
    trailing = takewhile(lambda index: is_catch_all[index], reversed(host_rules))
    return min(trailing, default=len(tags))


def _is_up_to_date(
    tags: Sequence[str], catch_all_index: int, pods: IPv4Network, desired: Sequence[Opening]
) -> bool:
    """Return whether a chain has exactly the desired rules, with the `is_last` ones in place.

    No rule of the host may be between those and the catch-all rules.
    """
    our_tags = sorted(tag for tag in tags if tag.startswith(_tag_prefix(pods)))
    if our_tags != sorted(_format_tag(pods, opening) for opening in desired):
        return False
    # Go back from the catch-all rules to the nearest rule of the host, which has no tag.
    tags_before_end = set(takewhile(bool, reversed(tags[:catch_all_index])))
    return all(
        _format_tag(pods, opening) in tags_before_end for opening in desired if opening.is_last
    )
