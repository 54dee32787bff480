"""Names and addresses that cluster DNS shares with other components."""

from ipaddress import IPv4Network
from typing import Final

HOST_NAMES: Final = ("host.docker.internal", "host.k3d.internal", "host.minikube.internal")
"""The names at which pods reach the machine that they run on."""

COREDNS_CONFIG_MAPS: Final = ("coredns", "coredns-custom")
"""The ConfigMaps in kube-system that have the syntax of a Corefile, in the order of their rules."""


def outside_dns_address(services: IPv4Network) -> str:
    """Return the address of the proxy's DNS server that knows no Services.

    It forwards every query to the host's resolvers, for pods that cannot reach those. No Service
    gets this address, which is the first of the Service network.
    """
    return str(services.network_address)
