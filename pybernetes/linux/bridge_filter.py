"""Whether the kernel's firewall sees the packets that a bridge forwards."""

from pathlib import Path
from typing import Final

BRIDGE_SYSCTLS: Final = Path("/proc/sys/net/bridge")


def is_bridge_filtered() -> bool:
    """Return whether the kernel has br_netfilter, which shows pod-to-pod packets to our rules."""
    return BRIDGE_SYSCTLS.exists()
