"""Chooses the address at which pods reach the host."""

from collections.abc import Collection, Iterable
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network

from pybernetes.contracts.dns_names import HOST_NAMES

from .nodes import NodeInfo


def in_hosts_file(text: str) -> str:
    """Return the address that `docker run --add-host` gave the host, or "". Skips loopback."""
    for line in text.splitlines():
        words = line.partition("#")[0].split()
        with suppress(ValueError):  # IPv6
            if HOST_NAMES[0] in words and not IPv4Address(words[0]).is_loopback:
                return words[0]
    return ""


def of_nodes(nodes: Iterable[NodeInfo], machine: Collection[str], pods: IPv4Network) -> str:
    """Return the address of this machine's first node, or "".

    One in the pod network has priority, and then a rootless one, because others may be Node objects
    without an agent.
    """
    local = [IPv4Address(each.address) for each in nodes if each.external_ip in ("", *machine)]
    return str(
        min(local, key=lambda each: (each not in pods, not each.is_loopback, each), default="")
    )
