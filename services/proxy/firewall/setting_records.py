"""Records in the kernel which host settings the proxies have changed, and for which clusters.

All clusters of a network namespace share these records. Like a claim (`linux/network_claims.py`), a
record is a route that no packet uses, so it outlasts processes, files and a flush of the firewall:

    ip route add local 0.0.KIND.DETAIL dev lo table TABLE metric VALUE

A kernel without policy routing puts it into the main table, where such an address does no harm.
"""

import errno
import fcntl
import time
from collections.abc import Iterator
from contextlib import contextmanager
from enum import IntEnum
from typing import Final, NamedTuple

from pybernetes.linux import netlink
from pybernetes.linux.netlink import RTMSG, Netlink, RouteHeader
from pybernetes.linux.netlink_messages import (
    NLM_F_CREATE,
    NLM_F_REPLACE,
    attribute,
    attributes_in,
    number_attribute,
    number_in,
)

TABLE: Final = int.from_bytes(b"pyb\0")
ADDRESS_PREFIX: Final = b"\0\0"
LOCK_TIMEOUT_S: Final = 30.0
LOCK_POLL_S: Final = 0.005


class Kind(IntEnum):
    """What a record says. The numbers are shared with other releases."""

    CLUSTER = 1
    """A cluster needs the settings. The value and the detail are its pod network and prefix."""
    FORWARDING = 2
    """The interface whose index is the value did not forward packets."""
    CLOSE_WAIT = 3
    """The value was the host's timeout for half-closed connections; see `linux/close_wait.py`."""
    FILTER = 4
    """The value is a checksum of the forwarding filter that was written last."""


class Record(NamedTuple):
    """One fact about the host."""

    kind: int
    value: int
    detail: int = 0


class Records:
    """The records of this network namespace, from `locked`. Methods block, and raise OSError."""

    def __init__(self, kernel: Netlink) -> None:
        self._kernel = kernel
        self._records = set(_read(kernel))

    def of(self, kind: Kind) -> list[Record]:
        """Return the records of one kind."""
        return sorted(record for record in self._records if record.kind == kind)

    def add(self, record: Record) -> None:
        """Add a record, unless it exists."""
        if record not in self._records:
            flags = NLM_F_CREATE | NLM_F_REPLACE
            self._kernel.change(netlink.RTM_NEWROUTE, flags, self._encode(record))
            self._records.add(record)

    def delete(self, record: Record) -> None:
        """Delete a record that exists."""
        self._kernel.change(netlink.RTM_DELROUTE, 0, self._encode(record))
        self._records.remove(record)

    def delete_all(self, kind: Kind) -> None:
        """Delete the records of one kind."""
        for record in self.of(kind):
            self.delete(record)

    def _encode(self, record: Record) -> bytes:
        header = RouteHeader(
            prefix_bits=32,
            table=0,  # our number does not fit this byte, and follows as an attribute
            protocol=netlink.RTPROT_OURS,
            scope=netlink.RT_SCOPE_HOST,
            route_type=netlink.RTN_LOCAL,
        )
        return (
            header.pack()
            + attribute(netlink.RTA_DST, ADDRESS_PREFIX + bytes([record.kind, record.detail]))
            + number_attribute(netlink.RTA_OIF, self._kernel.index("lo") or 0)
            + number_attribute(netlink.RTA_TABLE, TABLE)
            + number_attribute(netlink.RTA_PRIORITY, record.value)
        )


@contextmanager
def locked(kernel: Netlink) -> Iterator[Records]:
    """Yield the records, while no other proxy may change them or the settings. Raises OSError."""
    deadline_s = time.monotonic() + LOCK_TIMEOUT_S
    # Every process of a network namespace gets the same file here, whatever it has mounted.
    with open("/proc/thread-self/ns/net", "rb") as namespace:
        while not _try_lock(namespace.fileno()):
            if time.monotonic() > deadline_s:
                raise OSError(errno.EBUSY, "another process has locked the host's network settings")
            time.sleep(LOCK_POLL_S)  # flock(2) has no timeout
        try:
            yield Records(kernel)
        finally:
            fcntl.flock(namespace, fcntl.LOCK_UN)  # a fork may have a copy of the descriptor


def _try_lock(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _read(kernel: Netlink) -> Iterator[Record]:
    for message in kernel.dump(netlink.RTM_GETROUTE):
        header = RouteHeader(*RTMSG.unpack_from(message))
        if header.protocol != netlink.RTPROT_OURS:
            continue
        attributes = attributes_in(message[RTMSG.size :])
        address = attributes.get(netlink.RTA_DST, b"")
        if address.startswith(ADDRESS_PREFIX):
            kind, detail = address.removeprefix(ADDRESS_PREFIX)
            yield Record(kind, number_in(attributes, netlink.RTA_PRIORITY), detail)
