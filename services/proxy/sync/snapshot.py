"""Saves the inputs of the proxy's routing table, to serve after a restart until the API responds.

It is only a cache. A file that cannot be read is ignored, and so is one from before a reboot: the
addresses in it may belong to other pods by now.

The first line of the file is the whole state, and each further line an update. The file is
rewritten once the updates are larger than the first line, so a change has a constant average cost.
"""

import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import msgspec

from pybernetes.api.core_v1 import Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.linux.files import replace_file
from pybernetes.linux.machine import boot_id
from pybernetes.logs import get_logger

from ..core.compiler import Key, by_service
from ..core.host_ports import NodeClaims
from ..core.nodes import NodeInfo
from ..core.table import LOOPBACK

FILE_NAME = "table.json"
UPDATES_BYTES_MIN = 64 << 10
"""Bytes of updates that are allowed before a rewrite, however small the first line."""

log = get_logger("snapshot")


class Observed(msgspec.Struct, frozen=True, kw_only=True):
    """The inputs of the routing table and the DNS zone."""

    services: tuple[Service, ...] = ()
    slices: tuple[EndpointSlice, ...] = ()
    nodes: dict[str, NodeInfo] = {}
    """Nodes by name."""
    host_ports: tuple[NodeClaims, ...] = ()
    """The host ports of this machine's nodes only."""
    machine: tuple[str, ...] = (LOOPBACK,)
    """Addresses of the machine itself."""
    boot_id: str = ""
    """The kernel boot ID at save time; empty in memory."""


class Entry(msgspec.Struct, frozen=True):
    """A Service and its EndpointSlices; either may exist without the other."""

    key: Key
    service: Service | None
    slices: tuple[EndpointSlice, ...]


class Update(msgspec.Struct, frozen=True):
    """An incremental change to the saved state."""

    entries: tuple[Entry, ...]
    nodes: Observed | None = None
    """The node state, without Services and EndpointSlices; None if unchanged."""


def load(directory: Path) -> Update | None:
    """Return the saved state as one update of an empty table, or None if it is unusable."""
    path = directory / FILE_NAME
    try:
        first, *lines = path.read_bytes().split(b"\n")
        state = msgspec.json.decode(first, type=Observed)
    except FileNotFoundError:
        return None
    except (OSError, msgspec.MsgspecError) as error:
        log.warning("last table is unreadable", path=str(path), error=str(error))
        return None
    if state.boot_id != boot_id():
        return None
    services = {
        (service.metadata.namespace, service.metadata.name): service for service in state.services
    }
    slices = by_service(state.slices)
    entries = {key: Entry(key, services.get(key), slices.get(key, ())) for key in services | slices}
    # What remains without Services and slices is the node state: nodes, host ports, addresses.
    nodes = msgspec.structs.replace(state, services=(), slices=(), boot_id="")
    with suppress(msgspec.MsgspecError):  # a crash can cut off the last line
        for line in lines:
            update = msgspec.json.decode(line, type=Update)
            entries.update((entry.key, entry) for entry in update.entries)
            nodes = update.nodes or nodes
    return Update(tuple(entries.values()), nodes)


class Writer:
    """Writes the file. Its methods block and raise OSError."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / FILE_NAME
        self._room_bytes = 0
        """How much more may be appended. It is 0 during a write, so a failure forces a rewrite."""

    @property
    def can_append(self) -> bool:
        """Whether `append` may be used. A new, damaged or oversized file needs `rewrite`."""
        return self._room_bytes > 0

    def rewrite(self, entries: Iterable[Entry], nodes: Observed) -> None:
        """Replace the file atomically."""
        self._room_bytes = 0
        services = []
        slices = list[EndpointSlice]()
        for entry in entries:
            if entry.service is not None:
                services.append(entry.service)
            slices += entry.slices
        state = msgspec.structs.replace(nodes, services=services, slices=slices, boot_id=boot_id())
        content = msgspec.json.encode(state)
        self._path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        replace_file(self._path, content, 0o666, fsync=False)
        self._room_bytes = max(len(content), UPDATES_BYTES_MIN)

    def append(self, update: Update) -> None:
        """Add an update to the file."""
        room_bytes = self._room_bytes
        self._room_bytes = 0
        line = b"\n" + msgspec.json.encode(update)
        with self._path.open("r+b") as file:
            file.seek(0, os.SEEK_END)
            file.write(line)
        self._room_bytes = room_bytes - len(line)


def remove(directory: Path) -> None:
    """Delete the saved table, if there is one."""
    (directory / FILE_NAME).unlink(missing_ok=True)
