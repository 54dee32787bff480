"""The hostPorts of pods, and conflicts between them.

Source: Kubernetes scheduler framework/types.go (HostPortInfo).
"""

from collections.abc import Iterable
from typing import Final, Protocol, TypeAlias

import msgspec

ANY_IP = "0.0.0.0"
ANNOTATION: Final = "pybernetes.io/host-ports"
"""Of a node: which of its ports lead to its pods. The proxy listens for them."""

HostPort: TypeAlias = tuple[str, str, int]
"""Address of the node, protocol, number."""


class Port(Protocol):
    """A port of a container."""

    @property
    def host_ip(self) -> str: ...  # noqa: D102 (fields of the API)
    @property
    def protocol(self) -> str: ...  # noqa: D102
    @property
    def host_port(self) -> int: ...  # noqa: D102


def taken(ports: Iterable[Port]) -> frozenset[HostPort]:
    """Return what containers with these ports take of their node."""
    return frozenset(
        (port.host_ip or ANY_IP, port.protocol or "TCP", port.host_port)
        for port in ports
        if port.host_port
    )


def collide(some: Iterable[HostPort], others: Iterable[HostPort]) -> bool:
    """Whether any two cannot be taken at once: the unspecified address covers every other."""
    held = list(others)
    return any(
        one[1:] == other[1:] and (one[0] == other[0] or ANY_IP in (one[0], other[0]))
        for one in some
        for other in held
    )


class Claim(msgspec.Struct, frozen=True, omit_defaults=True):
    """A port of a node that leads to a pod: what node agents tell the proxy."""

    pod: str
    """namespace/name."""
    uid: str
    port: int
    """Of the node."""
    to: str
    """Where the pod listens, as `address:port`."""
    address: str = ANY_IP
    """Of the node."""
    protocol: str = "TCP"


def encode(claims: Iterable[Claim]) -> str:
    """Return the value of the annotation."""
    return msgspec.json.encode(sorted(claims, key=msgspec.structs.astuple)).decode()


def decode(text: str) -> tuple[Claim, ...]:
    """Read the annotation; nothing from one that somebody else has written."""
    try:
        return msgspec.json.decode(text, type=tuple[Claim, ...])
    except msgspec.MsgspecError:
        return ()
