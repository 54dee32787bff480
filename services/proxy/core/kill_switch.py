"""Detects a *kill switch*: iptables rules that deny the host's own outgoing connections.

VPN clients install one, so that nothing leaves except through their interface. This module follows
a new connection through the chain OUTPUT, once for each interface that the rules name. It skips the
rules for particular addresses or ports. `openings.py` then denies the same interfaces to pods.

A *listing* is the output of `iptables -S`, line by line.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

ANY_INTERFACE: Final = "+"
"""The pattern for all interfaces: in iptables, a final `+` is a wildcard."""

_EXCEPTION: Final = (
    r"(?:mark|connmark|owner|cgroup) ! \S+ \S+"
    r"|(?:addrtype|iprange) ! --dst-\w+ \S+"
    r"|set ! --match-set \S+ dst"
)
"""A negated match that exempts a few packets from a rule, such as those of the VPN itself."""
_NEW_CONNECTIONS: Final = r"(?:conntrack|state) --(?:ct)?state \S*NEW\S*"
_COMMENT: Final = r'comment --comment (?:"(?:\\.|[^"\\])*"|\S+)'
_GENERAL_RULE: Final = re.compile(
    r"-A (?P<chain>\S+)"
    r"(?: ! -d \S+)?"  # an exempt destination
    r"(?: (?P<negated>! )?-o (?P<interface>[\w.+-]+))?"  # one interface, or all but one
    rf"(?: -m (?:{_EXCEPTION}|{_NEW_CONNECTIONS}|{_COMMENT}))*"
    r" -(?P<jump>[jg]) (?P<target>\S+)"  # a jump or a goto
)
"""Matches a *general* rule: one for all new connections through an interface, bar exceptions.

An example is `-A OUTPUT ! -o wg0 -m mark ! --mark 0xca6c -j REJECT`.
"""


def denied_interfaces(listing: Sequence[str]) -> dict[str, bool]:
    """Return, by interface, whether the host's connections are denied; empty if none are.

    A name overrides the patterns before it, such as `tun+` and ANY_INTERFACE. For example, `-A
    OUTPUT ! -o wg0 -j REJECT` yields `{"+": True, "wg0": False}`: all are denied, except wg0.
    """
    chains = _general_rules(listing)
    policy = "DROP" if "-P OUTPUT DROP" in listing else "ACCEPT"
    names = {rule["interface"] or ANY_INTERFACE for rules in chains.values() for rule in rules}
    patterns = {ANY_INTERFACE, *(name for name in names if name.endswith("+"))}
    patterns_first = [*sorted(patterns), *sorted(names - patterns)]
    is_denied_on = {
        name: (_verdict(chains, "OUTPUT", name) or policy) != "ACCEPT"
        for name in patterns_first
        if name != "lo" and not name.startswith("pyb")  # the cluster's own interfaces are `pyb…`
    }

    def differs_from_default(name: str) -> bool:
        """Whether an entry is needed, because it contradicts a pattern that covers it.

        ANY_INTERFACE is needed only if it denies, since connections are allowed by default.
        """
        if name == ANY_INTERFACE:
            return is_denied_on[name]
        return any(
            _covers(pattern, name) and is_denied_on[pattern] != is_denied_on[name]
            for pattern in is_denied_on
        )

    return {
        name: is_denied for name, is_denied in is_denied_on.items() if differs_from_default(name)
    }


def is_denied_by_rule(listing: Iterable[str], interface: str) -> bool:
    """Whether a rule, as opposed to OUTPUT's policy, denies connections through an interface."""
    return _verdict(_general_rules(listing), "OUTPUT", interface) in ("DROP", "REJECT")


def _general_rules(listing: Iterable[str]) -> dict[str, list[re.Match[str]]]:
    """Return the rules that match `_GENERAL_RULE`, by chain."""
    chains: dict[str, list[re.Match[str]]] = {}
    for rule in filter(None, map(_GENERAL_RULE.match, listing)):
        chains.setdefault(rule["chain"], []).append(rule)
    return chains


def _verdict(chains: Mapping[str, Sequence[re.Match[str]]], chain: str, interface: str) -> str:
    """Return ACCEPT, DROP or REJECT for a new connection; "" if the chain returns undecided."""
    for rule in chains.get(chain, ()):
        is_covered = _covers(rule["interface"] or ANY_INTERFACE, interface)
        applies = not is_covered if rule["negated"] else is_covered
        if not applies:
            continue
        if (target := rule["target"]) in ("ACCEPT", "DROP", "REJECT"):
            return target
        # Any other target is followed as a chain; one such as RETURN or LOG has no rules, and gives
        # "". The recursion ends, because the kernel refuses chains that form a loop.
        verdict = _verdict(chains, target, interface)
        is_goto = rule["jump"] == "g"  # it does not come back to this chain
        if verdict or target == "RETURN" or is_goto:
            return verdict
    return ""


def _covers(pattern: str, interface: str) -> bool:
    return interface.startswith(pattern[:-1]) if pattern.endswith("+") else interface == pattern
