"""Parses the kernel's traffic counters of network interfaces."""

from datetime import datetime
from typing import Final, NamedTuple

from pybernetes.formats import proc_files

from ..node.stats import InterfaceStats, NetworkStats

IGNORED: Final = ("lo", "veth", "docker", "pyb")
"""The name prefixes of loopback, and of the virtual interfaces that connect containers.

Source: cAdvisor. `pyb` is the prefix of the interfaces that Pybernetes creates.
"""

DEFAULT_INTERFACE: Final = "eth0"


class Traffic(NamedTuple):
    """Counters of one interface."""

    name: str
    rx_bytes: int = 0
    rx_packets: int = 0
    rx_errors: int = 0
    rx_dropped: int = 0
    tx_bytes: int = 0
    tx_packets: int = 0
    tx_errors: int = 0
    tx_dropped: int = 0


def traffic_of(text: str) -> list[Traffic]:
    """Parse /proc/PID/net/dev."""
    interfaces = []
    for name, counters in proc_files.parse_interface_counters(text).items():
        if not name.startswith(IGNORED):
            # Each direction has eight columns, which begin with bytes, packets, errors and drops.
            received = counters[:4]
            transmitted = counters[8:12]
            interfaces.append(Traffic(proc_files.printable(name), *received, *transmitted))
    return interfaces


def network_of(text: str, now: datetime) -> NetworkStats | None:
    """Convert /proc/PID/net/dev to Summary stats; None if all interfaces are ignored."""
    traffic = traffic_of(text)
    if not traffic:
        return None
    main = next(
        (interface for interface in traffic if interface.name == DEFAULT_INTERFACE), traffic[0]
    )
    return NetworkStats(
        time=now,
        name=main.name,
        rx_bytes=main.rx_bytes,
        rx_errors=main.rx_errors,
        tx_bytes=main.tx_bytes,
        tx_errors=main.tx_errors,
        interfaces=tuple(
            InterfaceStats(
                name=interface.name,
                rx_bytes=interface.rx_bytes,
                rx_errors=interface.rx_errors,
                tx_bytes=interface.tx_bytes,
                tx_errors=interface.tx_errors,
            )
            for interface in traffic
        ),
    )
