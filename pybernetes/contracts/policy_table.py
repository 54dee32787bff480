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
    """Return the name of the nftables table of the cluster whose pod CIDR is `pods`.

    The table exists only while the cluster has NetworkPolicies.
    """
    return f"pybernetes-policy-{pods.network_address}"


def staging_name(pods: IPv4Network) -> str:
    """Return the name of the stand-in table, used while a large main table is replaced in parts."""
    return f"{name(pods)}-next"


def pod_key(address: bytes, uid: str) -> bytes:
    """Return a pod's key in the PODS set. It includes the UID because pod IPs are reused."""
    return address + crc32(uid.encode()).to_bytes(4)
