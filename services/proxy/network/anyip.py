"""AnyIP: the route that makes the Service network local on every host.

`ip route replace local <service CIDR> dev lo` makes every cluster IP an address of this host, so
that sockets can be bound to it and packets of pods on a bridge are delivered to them. The route
outlives the process on purpose: a restart finds it in place. 127/8 is local already.
"""

import errno
from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import IPv4Network

from pybernetes.linux.netlink import Netlink


def install(service_cidr: str) -> None:
    """Make the network local; idempotent. Blocks. Raises PermissionError without CAP_NET_ADMIN."""
    if is_needed(service_cidr):
        with _routes(service_cidr) as routes:
            routes.own_network(IPv4Network(service_cidr))


def remove(service_cidr: str) -> None:
    """Undo `install`; idempotent. Blocks. Raises PermissionError without CAP_NET_ADMIN."""
    if not is_needed(service_cidr):
        return
    try:
        with _routes(service_cidr) as routes:
            routes.disown_network(IPv4Network(service_cidr))
    except ProcessLookupError:  # ESRCH: the route does not exist
        return


def is_needed(service_cidr: str) -> bool:
    """Return whether the network needs a route, which is true outside 127/8."""
    return not IPv4Network(service_cidr).is_loopback


@contextmanager
def _routes(service_cidr: str) -> Iterator[Netlink]:
    try:
        with Netlink() as routes:
            yield routes
    except PermissionError as error:
        raise PermissionError(
            errno.EPERM, f"changing the route of {service_cidr} needs CAP_NET_ADMIN"
        ) from error
