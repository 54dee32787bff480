"""The annotation that publishes a Service's ports on the host, in the syntax of `docker run -p`."""

import re
from ipaddress import IPv4Address
from typing import Final, NamedTuple

from pybernetes.machinery.names import PORT_MAX

ANNOTATION: Final = "pybernetes.io/publish"
DEFAULT_ADDRESS: Final = "127.0.0.1"
_ENTRY: Final = re.compile(r"(?:([0-9.]+):)?([0-9]{1,5}):([0-9]{1,5})")


class PublishedPort(NamedTuple):
    """An address and port of the host, and the Service port that it leads to."""

    address: str
    host_port: int
    port: int


def parse(text: str) -> list[PublishedPort]:
    """Parse comma-separated `[ADDRESS:]HOST_PORT:PORT` entries. Raises ValueError."""
    return [_parse_entry(entry.strip()) for entry in text.split(",")]


def _parse_entry(text: str) -> PublishedPort:
    if (match := _ENTRY.fullmatch(text)) is None:
        raise ValueError("must be a comma-separated list of [ADDRESS:]HOST_PORT:PORT")
    address_text, host_port, service_port = match.groups()
    address = IPv4Address(address_text or DEFAULT_ADDRESS)
    if address.is_unspecified:  # it would block this port on every cluster IP
        raise ValueError(f"must name one address of the host, not {address}")
    ports = int(host_port), int(service_port)
    if not all(0 < port <= PORT_MAX for port in ports):
        raise ValueError(f"ports must be between 1 and {PORT_MAX}")
    return PublishedPort(str(address), *ports)
