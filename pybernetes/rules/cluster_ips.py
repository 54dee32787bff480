"""Which of a Service's cluster IPs the data plane uses."""

from collections.abc import Iterable


def preferred(primary: str, addresses: Iterable[str]) -> str:
    """Return the IPv4 address, since pods have no IPv6; if there is none, the primary one."""
    return next((each for each in addresses if ":" not in each), primary)
