"""The two ends of the veth pair that connects the network namespace of a pod or a node.

The *inner end* is in that namespace. The *outer end* is a port of a bridge, or it is in the
namespace of a node that routes its pods (`node_routing.py`).
"""

from ipaddress import IPv4Network
from pathlib import Path
from typing import Final, NamedTuple

INNER_INTERFACE: Final = "eth0"


class BridgePort(NamedTuple):
    """An outer end on a bridge in the caller's network namespace."""

    interface: str
    bridge: str
    pod_subnet: IPv4Network | None = None
    """If the port leads to a node, the range of the pods that the node routes."""


class RoutedLink(NamedTuple):
    """A pod's outer end in the network namespace of its node."""

    interface: str
    node_namespace: Path


OuterEnd = BridgePort | RoutedLink
