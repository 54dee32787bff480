"""Chooses the address that cluster DNS gives pods for the host, as in `host.docker.internal`."""

from collections.abc import Collection, Iterable
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network

from pybernetes.contracts.dns_names import HOST_NAMES

from .nodes import NodeInfo


def in_hosts_file(text: str) -> str:
    """Return the address of `host.docker.internal` in the text of a hosts file, or "".

    `docker run --add-host` writes such a line. Loopback and IPv6 addresses are skipped.
    """
    for line in text.split("\n"):
        words = line.partition("#")[0].split()
        with suppress(ValueError):  # IPv6
            if HOST_NAMES[0] in words and not IPv4Address(words[0]).is_loopback:
                return words[0]
    return ""


def of_nodes(nodes: Iterable[NodeInfo], machine: Collection[str], pods: IPv4Network) -> str:
    """Return the address of one of this machine's nodes, or "" if it has none.

    `machine` has this machine's IPs. An address in the pod network is preferred, and then a
    loopback address, as in a rootless cluster. Other addresses come last, because they may belong
    to a Node object that has no running node agent.
    """

    def preference(address: IPv4Address) -> tuple[bool, bool, IPv4Address]:
        return address not in pods, not address.is_loopback, address

    local_nodes = (node for node in nodes if node.external_ip in ("", *machine))
    addresses = [IPv4Address(node.address) for node in local_nodes]
    return str(min(addresses, key=preference, default=""))
