"""The components that do not run as pods, and their metrics endpoints. Pure."""

from collections.abc import Mapping, Sequence
from typing import Final

PORTS: Final = {"kube-scheduler": 10259, "kube-controller-manager": 10257, "kube-proxy": 10256}
"""The default port of each component."""

Endpoint = tuple[str, int]
"""Address and port."""


def endpoints_of(settings: Sequence[str]) -> Mapping[str, Endpoint]:
    """Parse `NAME=ADDRESS:PORT` settings into endpoints by component. Raises ValueError."""
    endpoints = {}
    for setting in settings:
        name, _, listen = setting.partition("=")
        address, _, port = listen.rpartition(":")
        if name not in PORTS or not address or not port.isdecimal():
            raise ValueError(
                f"--component-endpoints: Invalid value: {setting!r}: expected NAME=ADDRESS:PORT,"
                f" with one of these names: {', '.join(PORTS)}"
            )
        endpoints[name] = address, int(port)
    return endpoints
