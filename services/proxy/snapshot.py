"""The last known table on disk: served after a restart until the API server responds.

It is only a cache. A file that cannot be read is ignored, and so is one from before a reboot: the
addresses in it may belong to other pods by now.
"""

from pathlib import Path

import msgspec

from pybernetes.api.core_v1 import Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.component.files import replace_file
from pybernetes.component.logs import get_logger

from .core.host_ports import NodeClaims
from .core.table import LOOPBACK

FILE_NAME = "table.json"
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")

log = get_logger("snapshot")


class Observed(msgspec.Struct, frozen=True, kw_only=True):
    """All that tables and zones are made from."""

    services: tuple[Service, ...] = ()
    slices: tuple[EndpointSlice, ...] = ()
    nodes: dict[str, str] = {}
    """Name → address on which node ports answer."""
    host_ports: tuple[NodeClaims, ...] = ()
    """Of nodes on this machine."""
    machine: tuple[str, ...] = (LOOPBACK,)
    """Addresses of the machine itself."""
    boot_id: str = ""
    """The boot in which it was saved; empty in memory and in files of earlier releases."""


def load(directory: Path) -> Observed | None:
    """Return what was saved last; None if there is nothing usable."""
    path = directory / FILE_NAME
    try:
        seen = msgspec.json.decode(path.read_bytes(), type=Observed)
    except FileNotFoundError:
        return None
    except (OSError, msgspec.MsgspecError) as error:
        log.warning("last table is unreadable", path=str(path), error=str(error))
        return None
    return seen if seen.boot_id in ("", _boot_id()) else None


def save(directory: Path, seen: Observed) -> None:
    """Replace the file atomically. Blocks. Raises OSError, and the old file stays."""
    directory.mkdir(parents=True, exist_ok=True, mode=0o700)
    content = msgspec.json.encode(msgspec.structs.replace(seen, boot_id=_boot_id()))
    replace_file(directory / FILE_NAME, content, 0o666, fsync=False)


def remove(directory: Path) -> None:
    """Delete the saved table, if there is one."""
    (directory / FILE_NAME).unlink(missing_ok=True)


def _boot_id() -> str:
    return BOOT_ID.read_text().strip()
