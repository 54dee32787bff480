"""Names the daemon that has a cluster's containers, in the alias of the cluster's bridge.

An agent sets the mark before it creates a container. So the containers can be found even after the
data directory is deleted. This module is quick to import.
"""

from typing import NamedTuple

from pybernetes.linux import links
from pybernetes.linux.netlink import Netlink

DOCKER = "docker"
CRI = "cri"


class Engine(NamedTuple):
    """A daemon that runs containers."""

    runtime: str
    """DOCKER or CRI."""
    address: str


def write(bridge: str, engine: Engine) -> None:
    """Mark a bridge. Blocks briefly. Raises OSError."""
    links.set_alias(bridge, f"{engine.runtime} {engine.address}")


def read(bridge: str) -> Engine | None:
    """Return the engine in a bridge's mark; None if either is missing. Raises OSError."""
    with Netlink() as kernel:
        alias = next((link.alias for link in links.all_links(kernel) if link.name == bridge), "")
    runtime, _, address = alias.partition(" ")
    return Engine(runtime, address) if runtime in (DOCKER, CRI) else None
