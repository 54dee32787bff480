"""Keeps the cluster's policy routing rules in place, alongside VPNs and systemd-networkd.

A VPN such as Tailscale adds a rule for its own routing table, which is searched before the main
table and may cover the pod network. While the host has any such foreign rule, this module keeps
two rules ahead of it:

    ip rule add to POD_CIDR lookup local
    ip rule add to POD_CIDR lookup main

The first keeps the host's own addresses on the bridge local. The kernel's rule for the local table
may come after ours, because some hosts move it, as WSL 2 does for mirrored networking.

This module also restores the rules of `port_rules`, if another program deletes them.
"""

import asyncio
from contextlib import suppress
from ipaddress import IPv4Network
from typing import Final, NamedTuple

from pybernetes.linux import fib_rules, netlink
from pybernetes.linux.fib_rules import FRA_DST, FRA_PRIORITY, FRA_PROTOCOL, FRA_TABLE
from pybernetes.linux.netlink import Netlink
from pybernetes.linux.netlink_events import RTMGRP_IPV4_RULE, watching
from pybernetes.linux.netlink_messages import (
    CREATE_EXCLUSIVE,
    attribute,
    number_attribute,
    number_in,
)
from pybernetes.logs import get_logger

from . import port_rules
from .port_rules import PortRules

PRIORITY_MAIN: Final = 32_766
PAUSE_S: Final = 0.1
"""The pause between syncs, to batch changes."""

log = get_logger("routing-rules")


class _PodRule(NamedTuple):
    """A rule that sends the packets for the pod network to a routing table."""

    priority: int
    table: int


async def maintain(pods: IPv4Network, rules_by_port: PortRules) -> None:
    """Correct the rules now and whenever any rule changes, until cancelled."""
    changed = asyncio.Event()
    with watching(RTMGRP_IPV4_RULE, changed.set):
        while True:
            changed.clear()
            try:
                set_pod_rules(pods)
                rules_by_port.restore()
            except OSError as error:
                log.error("cannot restore the routing rules", error=str(error))
            await changed.wait()
            await asyncio.sleep(PAUSE_S)


def set_pod_rules(pods: IPv4Network, *, are_wanted: bool = True) -> None:
    """Add, move or delete the rules for the pod network. Blocks. Raises OSError."""
    with Netlink() as kernel:
        existing = []
        foreign_priorities = []
        for rule in fib_rules.list_rules(kernel):
            priority = number_in(rule, FRA_PRIORITY)
            # Pybernetes tags its rules with a protocol number of its own.
            if number_in(rule, FRA_PROTOCOL) == netlink.RTPROT_OURS:
                if rule.get(FRA_DST) == pods.network_address.packed:
                    existing.append(_PodRule(priority, number_in(rule, FRA_TABLE)))
            elif 0 < priority < PRIORITY_MAIN and fib_rules.FRA_DPORT_RANGE not in rule:
                # Another program's rule precedes the main table, and is not limited to some ports.
                foreign_priorities.append(priority)
        desired = (
            _rules_ahead_of(min(foreign_priorities)) if are_wanted and foreign_priorities else []
        )
        if existing == desired:
            return
        # Rules of equal priority apply in the order of their creation, so all are replaced. Going
        # backwards, the rule for the main table is never left without the one before it.
        for pod_rule in reversed(existing):
            with suppress(FileNotFoundError):  # another program has just deleted it
                kernel.change(fib_rules.RTM_DELRULE, 0, _encode_rule(pods, pod_rule))
        for pod_rule in desired:
            with suppress(FileExistsError):  # the previous proxy has just added it
                kernel.change(fib_rules.RTM_NEWRULE, CREATE_EXCLUSIVE, _encode_rule(pods, pod_rule))


def _rules_ahead_of(foreign_priority: int) -> list[_PodRule]:
    # Lower numbers come first. Use the priority of the port rules, or less if that is needed, but
    # not 0, which belongs to the kernel.
    priority = max(1, min(port_rules.PRIORITY, foreign_priority - 1))
    return [_PodRule(priority, netlink.RT_TABLE_LOCAL), _PodRule(priority, netlink.RT_TABLE_MAIN)]


def _encode_rule(pods: IPv4Network, rule: _PodRule) -> bytes:
    return (
        fib_rules.rule_header(pods.prefixlen, rule.table)
        + attribute(FRA_DST, pods.network_address.packed)
        + attribute(FRA_PROTOCOL, bytes([netlink.RTPROT_OURS]))
        + number_attribute(FRA_PRIORITY, rule.priority)
    )
