"""The rules that let a cluster's packets through the host's firewall, and their placement.

A packet must pass every base chain of its hook, so an accept in our own table does not override a
drop in another. The rules are therefore inserted into the chains that deny by default. Each has a
comment that identifies its cluster and its content.

Pods' packets are forwarded, so they never meet a kill switch in iptables' chain OUTPUT. While there
is one, a further rule drops their connections to the outside.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from ipaddress import IPv4Network
from itertools import takewhile
from typing import Final, NamedTuple
from zlib import crc32

from . import nft

HOOKS: Final = {"INPUT": nft.INPUT, "FORWARD": nft.FORWARD, "OUTPUT": nft.OUTPUT}
ANY_BRIDGE: Final = "pyb+"
"""The bridges and VXLAN devices of all clusters, in iptables' notation."""
ANY_INTERFACE: Final = "+"
ICMP_PROTOCOL: Final = 1

_TAG: Final = re.compile(r"pybernetes(-\d+){4}-[0-9a-f]{8}")
_UNCONDITIONAL: Final = r"-A \S+( -m (comment|limit) .*)? -j "
_DENIES: Final = re.compile(_UNCONDITIONAL + r"(DROP|REJECT)\b")
_ENDS: Final = re.compile(
    _UNCONDITIONAL + r"(DROP|REJECT|RETURN$|LOG|ufw-(after-logging|reject|track))\b"
)
_DOCKER_DENIES: Final = re.compile(r"-A DOCKER ! -i pyb\w+ -o pyb\w+ -j DROP")
"""Matches the drop rule that Docker 28+ adds for a network in the default gateway mode."""
_GENERAL: Final = re.compile(
    r"-A (?P<chain>\S+)(?: ! -d \S+)?(?: (?P<negated>! )?-o (?P<interface>[\w.+-]+))?"
    r"(?: -m (?:(?:mark|connmark|owner|cgroup) ! \S+ \S+"
    r"|(?:addrtype|iprange) ! --dst-\w+ \S+|set ! --match-set \S+ dst"
    r'|(?:conntrack|state) --(?:ct)?state \S*NEW\S*|comment --comment (?:"(?:\\.|[^"\\])*"|\S+)))*'
    r" -(?P<jump>[jg]) (?P<target>\S+)"
)
"""Matches a rule for all new connections through an interface, but for some exceptions."""
_DROP: Final = nft.encode({1: nft.DROP})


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
    """Instead, it drops the connections that `source` opens to the outside. Only for iptables."""

    @property
    def iptables(self) -> str:
        """The matches as arguments of iptables."""
        values = (self.source, self.destination, self.interface_in, self.interface_out)
        words = [f"-{flag} {value}" for flag, value in zip("sdio", values, strict=True) if value]
        sockets = {"": [], "bound": ["-m socket"], "transparent": ["-m socket --transparent"]}
        if self.drops:
            outside = "" if self.interface_out else f" ! -o {ANY_BRIDGE}"
            words.append(f"! -d {self.source}{outside} -m conntrack --ctdir ORIGINAL")
        return " ".join(words + sockets[self.socket])

    @property
    def expressions(self) -> bytes:
        """The matches as nftables expressions."""
        parts = []
        for key, name in (
            (nft.META_IIFNAME, self.interface_in),
            (nft.META_OIFNAME, self.interface_out),
        ):
            if name:
                value = name[:-1] if name.endswith("+") else name + "\0"
                parts.append(nft.meta(key) + nft.compare(value.encode()))
        if self.source:
            parts.append(nft.source() + nft.within(self.source))
        if self.destination:
            parts.append(nft.destination() + nft.within(self.destination))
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
    def is_unconditional_end(self) -> bool:
        """Whether it only counts, logs or denies."""
        return self._actions() <= {b"reject", b"drop", b"limit"}

    def _actions(self) -> set[bytes]:
        names = set()
        for _, element in nft.decode(self.expressions):
            parts = dict(nft.decode(element))
            name = parts[1].rstrip(b"\0")
            names.add(b"drop" if name == b"immediate" and parts[2].endswith(_DROP) else name)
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
        denies = self.has_drop_policy or any(each.denies for each in self.rules)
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
    pods: IPv4Network, local: Iterable[IPv4Network], bridge: str
) -> list[Opening]:
    """Return a cluster's rules. It listens in `pods` and `local`.

    Without a `bridge`, the cluster is open to other machines, whose pods arrive on any interface.
    """
    interface = bridge or ANY_BRIDGE
    return [
        Opening(nft.INPUT, pods, pods, bridge, socket="bound"),
        *(Opening(nft.INPUT, pods, each, interface, socket="bound") for each in local),
        Opening(nft.INPUT, pods, None, interface, socket="transparent"),
        Opening(nft.FORWARD, pods, pods, bridge),
        Opening(nft.FORWARD, pods, interface_in=bridge, is_last=True),
        Opening(nft.FORWARD, None, pods, interface_out=bridge, is_last=True),
        Opening(nft.OUTPUT, None, pods, interface_out=bridge),
    ]


def kill_switch(listing: Sequence[str]) -> dict[str, bool]:
    """Return whether iptables denies the host each interface; empty if it denies none.

    A name overrides the patterns before it, such as `tun+` and ANY_INTERFACE.
    """
    chains = _general_rules(listing)
    policy = "DROP" if "-P OUTPUT DROP" in listing else "ACCEPT"
    names = {x["interface"] or ANY_INTERFACE for rules in chains.values() for x in rules}
    denies = {
        name: (_verdict(chains, "OUTPUT", name) or policy) != "ACCEPT"
        for name in sorted(names | {ANY_INTERFACE}, key=lambda x: (not x.endswith("+"), x))
        if name != "lo" and not name.startswith("pyb")
    }
    return {
        name: is_denied
        for name, is_denied in denies.items()
        if (is_denied and name == ANY_INTERFACE)
        or any(_covers(each, name) and denies[each] != is_denied for each in denies)
    }


def _general_rules(listing: Iterable[str]) -> dict[str, list[re.Match[str]]]:
    chains: dict[str, list[re.Match[str]]] = {}
    for rule in filter(None, map(_GENERAL.match, listing)):
        chains.setdefault(rule["chain"], []).append(rule)
    return chains


def _verdict(chains: Mapping[str, Sequence[re.Match[str]]], chain: str, interface: str) -> str:
    """Return the target that ends a new connection's way through a chain; empty if it returns."""
    for rule in chains.get(chain, ()):
        if _covers(rule["interface"] or ANY_INTERFACE, interface) == bool(rule["negated"]):
            continue
        if (target := rule["target"]) in ("ACCEPT", "DROP", "REJECT"):
            return target
        verdict = _verdict(chains, target, interface)  # the kernel refuses loops
        if verdict or target == "RETURN" or rule["jump"] == "g":
            return verdict
    return ""


def _covers(pattern: str, interface: str) -> bool:
    return interface.startswith(pattern[:-1]) if pattern.endswith("+") else interface == pattern


def egress_chain(listing: Sequence[str], bridge: str) -> str:
    """Return the chain that decides on pods' egress. Docker accepts it before FORWARD ends."""
    to_docker = re.compile(rf"-A \S+ -o {re.escape(bridge) or 'pyb[^ ]+'} -j DOCKER")
    is_docker = "-N DOCKER-USER" in listing and any(map(to_docker.fullmatch, listing))
    return "DOCKER-USER" if is_docker else "FORWARD"


def allows_egress(listing: Sequence[str], pods: IPv4Network, bridge: str) -> bool:
    """Return whether a rule of the host lets pods pass its kill switch."""
    chain = egress_chain(listing, bridge).replace("FORWARD", "(FORWARD|ufw-user-forward)")
    sources = "|".join(map(re.escape, (f"-s {pods}", f"-i {ANY_BRIDGE}", f"-i {bridge}")))
    rule = re.compile(rf"-A {chain} ({sources}) (?!-o pyb)(.* )?-j ACCEPT")
    return any(rule.fullmatch(each) and not _tag_in(each) for each in listing)


def _egress_limits(
    listing: Sequence[str], pods: IPv4Network, openings: Sequence[Opening]
) -> list[Opening]:
    """Return the rules that apply a kill switch to pods, in reverse order of evaluation."""
    if not openings or not (denies := kill_switch(listing)):
        return []
    local = {x.destination for x in openings if x.hook == nft.INPUT and x.destination} - {pods}
    return [
        *(
            Opening(nft.FORWARD, pods, interface_out=name.lstrip("+"), is_last=True, drops=drops)
            for name, drops in denies.items()
        ),
        # a worker routes the addresses of gateways to another machine
        *(Opening(nft.FORWARD, pods, each, is_last=True) for each in sorted(local)),
    ]


def iptables_changes(
    listing: Sequence[str], chain: str, pods: IPv4Network, openings: Sequence[Opening]
) -> list[str]:
    """Return the commands that give a chain its `openings`; `listing` is from `iptables -S`."""
    lines = [each for each in listing if each.startswith(f"-A {chain} ")]
    # Earlier releases wrote these without a comment.
    old = [f"-A FORWARD {item} -j ACCEPT" for item in (f"-s {pods}", f"-d {pods}")]
    old.append(f"-A FORWARD -s {pods} -d {pods} -j ACCEPT")
    tags = [_prefix(pods) if each in old else _tag_in(each) for each in lines]
    owned = [line for line, tag in zip(lines, tags, strict=True) if tag.startswith(_prefix(pods))]
    if chain == "DOCKER":
        to_pods = (each for each in openings if each.is_last and each.destination)
        desired = [each._replace(is_last=False) for each in to_pods if not each.interface_out]
        denies = any(map(_DOCKER_DENIES.match, lines))
    elif chain == "DOCKER-USER":
        bridge = next((each.interface_in for each in openings if each.hook == nft.FORWARD), "")
        denies = egress_chain(listing, bridge) == chain
        desired = _egress_limits(listing, pods, openings) if denies else []
    else:
        desired = [each for each in openings if each.hook == HOOKS[chain]]
        denies = f"-P {chain} DROP" in listing or any(map(_DENIES.match, lines))
        denies |= chain == "FORWARD" and not all(each.endswith(" -j ACCEPT") for each in lines)
        if chain != "INPUT" and (limits := _egress_limits(listing, pods, openings)):
            desired = desired + limits if chain == "FORWARD" else desired
            denies = True
    # Rules stay while a chain is open, as it is during `ufw reload`.
    desired = desired if denies or owned else []
    end = _catch_all_index(tags, [bool(_ENDS.match(each)) for each in lines])
    is_shadowed = False
    if desired and chain == "OUTPUT":
        above = takewhile(lambda each: each not in owned, lines)
        chains = _general_rules([*above, *(x for x in listing if not x.startswith("-A OUTPUT "))])
        is_shadowed = _verdict(chains, chain, ANY_BRIDGE) in ("DROP", "REJECT")
    if _is_up_to_date(tags, end, pods, desired) and not is_shadowed:
        return []
    commands = ["-D" + each.removeprefix("-A") for each in owned]
    last = 1 + sum(not each.startswith(_prefix(pods)) for each in tags[:end])
    for each in sorted(desired, key=lambda each: not each.is_last):
        rule = f"{each.iptables} -m comment --comment {_tag(pods, each)}"
        target = "DROP" if each.drops else "ACCEPT"
        commands.append(f"-I {chain} {last if each.is_last else 1} {rule} -j {target}")
    return commands


def nftables_changes(
    chain: Chain, pods: IPv4Network, openings: Sequence[Opening]
) -> list[nft.Message]:
    """Return the messages that give a chain its `openings`."""
    desired = [each for each in openings if each.hook == chain.hook and chain.denies]
    tags = [_tag_in(each.user_data.decode(errors="replace")) for each in chain.rules]
    end = _catch_all_index(tags, [each.is_unconditional_end for each in chain.rules])
    if _is_up_to_date(tags, end, pods, desired):
        return []
    location: nft.Attributes = {1: chain.table, 2: chain.name}
    messages: list[nft.Message] = [
        (nft.DELETE_RULE, 0, location | {3: rule.handle})
        for rule, tag in zip(chain.rules, tags, strict=True)
        if tag.startswith(_prefix(pods))
    ]
    # In a table of the family `ip`, this match would crash `nft list`.
    is_ipv4 = nft.meta(nft.META_NFPROTO) + nft.compare(bytes([nft.IPV4]))
    head = is_ipv4 if chain.family == nft.INET else b""
    for each in desired:
        comment = _tag(pods, each).encode() + b"\0"
        flags = nft.CREATE
        content = location | {7: bytes([0, len(comment)]) + comment}
        content[4] = head + each.expressions + nft.verdict(nft.ACCEPT)
        if each.is_last and end < len(tags):
            content[6] = chain.rules[end].handle
        elif each.is_last:
            flags |= nft.APPEND
        messages.append((nft.NEW_RULE, flags, content))
    return messages


def guard(table: str, pods: IPv4Network, openings: Iterable[Opening]) -> list[nft.Message]:
    """Return a table that limits pods to the `openings`, where firewalld trusts their bridge."""
    accept = nft.verdict(nft.ACCEPT)
    inputs = [item for item in openings if item.hook == nft.INPUT]
    bridge = inputs[0].interface_in
    from_pods = Opening(nft.INPUT, None if bridge else pods, None, bridge or ANY_BRIDGE)
    rules = [
        nft.conntrack_state(nft.CT_ESTABLISHED | nft.CT_RELATED) + accept,
        nft.protocol(ICMP_PROTOCOL) + accept,
        *(each.expressions + accept for each in inputs),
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


def _prefix(pods: IPv4Network) -> str:
    return f"pybernetes-{pods.network_address}-".replace(".", "-")


def _tag(pods: IPv4Network, opening: Opening) -> str:
    return f"{_prefix(pods)}{crc32(opening.iptables.encode()):08x}"


def _tag_in(text: str) -> str:
    """Return the comment of any cluster's rule; empty for a rule of the host."""
    return match[0] if (match := _TAG.search(text)) else ""


def _catch_all_index(tags: Sequence[str], is_ending: Sequence[bool]) -> int:
    """Return the index of a chain's trailing catch-all rules, which log or deny."""
    foreign = [index for index, tag in enumerate(tags) if not tag]
    return min(takewhile(is_ending.__getitem__, reversed(foreign)), default=len(tags))


def _is_up_to_date(
    tags: Sequence[str], end: int, pods: IPv4Network, desired: Sequence[Opening]
) -> bool:
    """Whether a chain has exactly the desired rules, with the `is_last` ones right before `end`."""
    owned = sorted(each for each in tags if each.startswith(_prefix(pods)))
    before_end = set(takewhile(bool, reversed(tags[:end])))
    return owned == sorted(_tag(pods, each) for each in desired) and all(
        _tag(pods, each) in before_end for each in desired if each.is_last
    )
