"""A private network for the robustness test: a namespace for each store member, and a bridge.

The bridge has its own namespace so that the host's firewall does not see the traffic. The test
reaches every member from outside, regardless of partitions. All names share one prefix, and `close`
removes everything.
"""

import os
import random
import re
import subprocess
from collections.abc import Sequence
from pathlib import Path

HOST = 254
"""The last octet of the test process's address."""

SUBNETS = tuple(f"198.{second}.{third}" for second in (18, 19) for third in range(256))
"""Subnets reserved for network benchmarks (RFC 2544), and therefore unused."""


class NetworkUnavailable(Exception):
    """The network cannot be created on this machine or by this user."""


class MemberNetwork:
    """The network of the named members. Their addresses end in .1, .2 and so on, in that order."""

    def __init__(self, names: Sequence[str], rng: random.Random) -> None:
        if os.geteuid() != 0:
            raise NetworkUnavailable("networks need root")
        self._names = tuple(names)
        remove_leaked_networks()
        # For example `rb1234x0f`. The pid lets `remove_leaked_networks` tell whether a network's
        # owner is alive.
        self._prefix = f"rb{os.getpid()}x{rng.randrange(0x100):02x}"
        used = _run("ip", "-4", "route", "show", "table", "all").stdout
        free = [subnet for subnet in SUBNETS if f"{subnet}." not in used]
        self._subnet = rng.choice(free)
        try:
            self._create()
        except NetworkUnavailable:
            self.close()
            raise

    def _create(self) -> None:
        """Create the bridge, and connect the host and each member to it with a veth pair."""
        switch = self._namespace("switch")
        host_link = f"{self._prefix}h"
        _run_checked("ip", "netns", "add", switch)
        _run_checked("ip", "-n", switch, "link", "add", "bridge", "type", "bridge")
        _run_checked("ip", "-n", switch, "link", "set", "bridge", "up")
        _run_checked(
            "ip", "link", "add", host_link, "type", "veth", "peer", "outside", "netns", switch
        )
        _run_checked("ip", "-n", switch, "link", "set", "outside", "master", "bridge", "up")
        _run_checked("ip", "addr", "add", f"{self._subnet}.{HOST}/24", "dev", host_link)
        _run_checked("ip", "link", "set", host_link, "up")
        for name in self._names:
            member_netns = self._namespace(name)
            _run_checked("ip", "netns", "add", member_netns)
            _run_checked("ip", "-n", member_netns, "link", "set", "lo", "up")
            veth = ("type", "veth", "peer", "eth0", "netns", member_netns)
            _run_checked("ip", "-n", switch, "link", "add", name, *veth)
            _run_checked("ip", "-n", switch, "link", "set", name, "master", "bridge", "up")
            _run_checked(
                "ip", "-n", member_netns, "addr", "add", f"{self.address(name)}/24", "dev", "eth0"
            )
            _run_checked("ip", "-n", member_netns, "link", "set", "eth0", "up")

    def _namespace(self, name: str) -> str:
        return f"{self._prefix}-{name}"

    def address(self, name: str) -> str:
        """Return a member's address."""
        return f"{self._subnet}.{self._names.index(name) + 1}"

    def netns_prefix(self, name: str) -> tuple[str, ...]:
        """Return the command prefix that enters a member's network namespace."""
        return ("ip", "netns", "exec", self._namespace(name))

    def cut(self, sender: str, receiver: str) -> None:
        """Drop all packets from one member to another, in that direction only."""
        self._run_iptables(receiver, "-A", "INPUT", "-s", self.address(sender), "-j", "DROP")

    def lose(self, name: str, share: float) -> None:
        """Drop a share of the packets from other members to this one."""
        for other in self._names:
            if other != name:
                source = ("-s", self.address(other))
                sample = ("-m", "statistic", "--mode", "random", "--probability", f"{share:.2f}")
                self._run_iptables(name, "-A", "INPUT", *source, *sample, "-j", "DROP")

    def slow(self, name: str, kilobits_per_s: int) -> None:
        """Limit a member's outgoing bandwidth."""
        limit = ("tbf", "rate", f"{kilobits_per_s}kbit", "burst", "4k", "latency", "400ms")
        _run_checked(
            *self.netns_prefix(name), "tc", "qdisc", "replace", "dev", "eth0", "root", *limit
        )

    def heal(self) -> None:
        """Remove all partitions, packet loss and bandwidth limits."""
        for name in self._names:
            self._run_iptables(name, "-F", "INPUT")
            _run(*self.netns_prefix(name), "tc", "qdisc", "del", "dev", "eth0", "root")

    def _run_iptables(self, name: str, *arguments: str) -> None:
        _run_checked(*self.netns_prefix(name), "iptables", "-w", "5", *arguments)

    def close(self) -> None:
        """Remove the network; the processes in it must have exited."""
        _run("ip", "link", "del", f"{self._prefix}h")
        for name in (*self._names, "switch"):
            _run("ip", "netns", "del", self._namespace(name))


def remove_leaked_networks() -> None:
    """Remove networks leaked by killed processes."""
    for line in _run("ip", "netns", "list").stdout.splitlines():
        match = re.match(r"(?P<prefix>rb(?P<pid>\d+)x[0-9a-f]{2})-", line)
        if match and not Path(f"/proc/{match['pid']}").exists():
            _run("ip", "link", "del", f"{match['prefix']}h")
            _run("ip", "netns", "del", line.split()[0])


def _run(*command: str) -> subprocess.CompletedProcess[str]:
    try:
        return subprocess.run(command, capture_output=True, text=True, timeout=20, check=False)
    except FileNotFoundError as error:
        raise NetworkUnavailable(str(error)) from None


def _run_checked(*command: str) -> None:
    result = _run(*command)
    if result.returncode:
        raise NetworkUnavailable(f"{' '.join(command)}: {result.stderr.strip()}")
