"""Whether the kernel's firewall sees the packets between a cluster's pods.

NetworkPolicies, node faults and the proxy's SNAT need that. With node networks, the bridge's
namespace routes these packets, so its firewall always sees them. In other clusters they only cross
the bridge, and the firewall sees them through the kernel module br_netfilter.
"""

from pathlib import Path
from typing import Final

BRIDGE_SYSCTLS: Final = Path("/proc/sys/net/bridge")


def is_bridge_filtered() -> bool:
    """Return whether the host has loaded br_netfilter."""
    return BRIDGE_SYSCTLS.exists()


def lacks_bridge_filter(*, has_node_networks: bool) -> bool:
    """Return whether a cluster needs br_netfilter, and the host has not loaded it."""
    return not has_node_networks and not is_bridge_filtered()
