"""Chooses the ports on the host's loopback that lead into the container of `up --in-docker`.

A port keeps the number that it has in the container, if that is free on the host. A privileged port
is first shifted to an unprivileged one.
"""

import json
import socket
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path

from pybernetes.cluster.settings import LOOPBACK
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.contracts import ingress_ports
from pybernetes.linux.files import replace_file
from pybernetes.linux.rootless_network import port_on_host

FILE = "run/ports.json"
"""The host's port for each forwarded port of the container."""
ALTERNATIVES = 100
"""How many ports after the default one are tried."""


def reserved_ports(spec: ClusterSpec | None) -> list[int]:
    """Return the ports that stay reserved on the host even without a listener in the container."""
    return [spec.api_port, *ingress_ports.parse(spec.ingress).values()] if spec else []


def is_free(port: int) -> bool:
    """Return whether this user can listen on a port."""
    with suppress(OSError, OverflowError), socket.create_server((LOOPBACK, port)):
        return True
    return False


def choose(default: int, previous: int | None, used_ports: Collection[int]) -> int:
    """Return a free port: the previous one, the default, or a later one. Raises ClusterError."""
    first = port_on_host(default)
    candidates: list[int] = [previous or default, default, *range(first, first + ALTERNATIVES)]
    for port in candidates:
        if port not in used_ports and is_free(port):
            return port
    raise ClusterError(f"the ports from {first} to {first + ALTERNATIVES - 1} are all in use")


def listen(port: int, previous: int) -> socket.socket:
    """Return the host's listener for a port of the container. Raises OSError.

    `previous` is the host port that was used before. If no candidate is free, the kernel picks a
    port.
    """
    for candidate in (port, previous, port_on_host(port)):
        with suppress(OSError):
            return socket.create_server((LOOPBACK, candidate))
    return socket.create_server((LOOPBACK, 0))


def save(directory: Path, forwarded: Mapping[int, int]) -> None:
    """Record the forwarded ports. Raises OSError."""
    replace_file(directory / FILE, json.dumps(forwarded).encode(), fsync=False)


def moved(directory: Path) -> dict[int, int]:
    """Return the host's port for each port of the container that is not free on the host."""
    with suppress(FileNotFoundError, ValueError):
        forwarded = json.loads((directory / FILE).read_bytes())
        return {
            int(port): host_port for port, host_port in forwarded.items() if int(port) != host_port
        }
    return {}
