"""NetworkPolicy enforcement names shared by the proxy, node agents and the API server."""

from ipaddress import IPv4Network
from typing import Final
from zlib import crc32

ANNOTATION: Final = "pybernetes.io/network-policy"
"""On a Node: ENFORCED, or why policies do not apply to its pods."""
ENFORCED: Final = "enforced"
PODS: Final = "pods"
"""The set of the pods whose policies are in force."""


def name(pods: IPv4Network) -> str:
    """Return the name of a cluster's nftables table, which exists while it has policies."""
    return f"pybernetes-policy-{pods.network_address}"


def staging_name(pods: IPv4Network) -> str:
    """Return the name of the copy that filters while a large table is replaced in parts."""
    return f"{name(pods)}-next"


def pod_key(address: bytes, uid: str) -> bytes:
    """Return a pod's element of PODS. It has the UID in it because addresses are reused."""
    return address + crc32(uid.encode()).to_bytes(4)
