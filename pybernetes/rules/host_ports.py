"""The hostPorts of pods, and conflicts between them.

Source: Kubernetes scheduler framework/types.go (HostPortInfo).
"""

from collections.abc import Iterable
from typing import Final, Protocol

import msgspec

ANY_IP = "0.0.0.0"
ANNOTATION: Final = "pybernetes.io/host-ports"
"""Node annotation that maps hostPorts to the node's pods. The proxy listens on those ports."""

type HostPort = tuple[str, str, int]
"""Host IP, protocol and port number."""


class Port(Protocol):
    """A port of a container."""

    @property
    def host_ip(self) -> str: ...
    @property
    def protocol(self) -> str: ...
    @property
    def host_port(self) -> int: ...


def occupied_by(ports: Iterable[Port]) -> frozenset[HostPort]:
    """Return the hostPorts that these container ports occupy."""
    return frozenset(
        (port.host_ip or ANY_IP, port.protocol or "TCP", port.host_port)
        for port in ports
        if port.host_port
    )


def collide(some: Iterable[HostPort], others: Iterable[HostPort]) -> bool:
    """Whether any two hostPorts conflict; 0.0.0.0 overlaps every address."""
    occupied = list(others)
    for ip, protocol, port in some:
        for other_ip, other_protocol, other_port in occupied:
            is_same_port = port == other_port and protocol == other_protocol
            if is_same_port and (ip == other_ip or ANY_IP in (ip, other_ip)):
                return True
    return False


class Claim(msgspec.Struct, frozen=True, omit_defaults=True):
    """A mapping from a hostPort to a pod, published by the node agent for the proxy."""

    pod: str
    """The pod, as namespace/name."""
    uid: str
    port: int
    """The hostPort."""
    to: str
    """The pod's `address:port`."""
    address: str = ANY_IP
    """The hostIP."""
    protocol: str = "TCP"


def encode(claims: Iterable[Claim]) -> str:
    """Return the value of the annotation."""
    return msgspec.json.encode(sorted(claims, key=msgspec.structs.astuple)).decode()


def decode(text: str) -> tuple[Claim, ...]:
    """Parse the annotation; a malformed value yields no claims."""
    try:
        return msgspec.json.decode(text, type=tuple[Claim, ...])
    except msgspec.MsgspecError:
        return ()
