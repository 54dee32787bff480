"""Which of a Service's cluster IPs the data plane uses."""

from collections.abc import Iterable


def preferred(primary: str, addresses: Iterable[str]) -> str:
    """Return the IPv4 address, since pods have no IPv6; if there is none, the primary one."""
    return next((address for address in addresses if ":" not in address), primary)
