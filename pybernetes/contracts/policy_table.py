"""NetworkPolicy enforcement names shared by the proxy, node agents and the API server."""

from ipaddress import IPv4Network
from typing import Final
from zlib import crc32

ANNOTATION: Final = "pybernetes.io/network-policy"
"""Node annotation: ENFORCED, or the reason that NetworkPolicies are not enforced for its pods."""
ENFORCED: Final = "enforced"
PODS: Final = "pods"
"""The nftables set of pods whose NetworkPolicies are enforced."""


def name(pods: IPv4Network) -> str:
    """Return the name of a cluster's nftables table, which exists while it has policies."""
    return f"pybernetes-policy-{pods.network_address}"


def staging_name(pods: IPv4Network) -> str:
    """Return the name of the table that filters traffic while a large one is replaced in parts."""
    return f"{name(pods)}-next"


def pod_key(address: bytes, uid: str) -> bytes:
    """Return a pod's key in the PODS set. It includes the UID because pod IPs are reused."""
    return address + crc32(uid.encode()).to_bytes(4)
