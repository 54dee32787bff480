"""One place in memory for all pods of a node, for data that must never be written to disk.

That place is a tmpfs at `memory/`, since a mount per pod would dominate the cost of a volume. A
node that cannot mount uses a tmpfs of the host instead (`host_memory.py`). Either exists only while
a pod uses it, so a node without pods leaves nothing behind.

Differs: if the host has no suitable tmpfs, `memory/` is a private directory on disk.
"""

import os
import threading
from pathlib import Path

from pybernetes.engine.host import container_files
from pybernetes.engine.host.owner_keeping import OwnerKeeping
from pybernetes.engine.host.privileges import is_root
from pybernetes.linux import mounting
from pybernetes.linux.files import names_in

from . import host_memory

_lock = threading.Lock()


def locate_volume(
    data_dir: Path, uid: str, name: str, owners: OwnerKeeping, *, needs_exec: bool
) -> Path:
    """Return the path for a volume that the agent writes, and create its parent. Raises OSError."""
    top = data_dir / "memory"
    # A volume stays where its containers have it, even if an earlier release put it on disk.
    for place in _places(data_dir):
        if (place / uid / name).is_dir():
            return place / uid / name
    if not is_root() and (folder := ensure_on_host(data_dir, uid, owners, needs_exec=needs_exec)):
        return folder / name
    with _lock:
        top.mkdir(parents=True, exist_ok=True, mode=0o700)
        if is_root() and not (top / uid).is_dir() and not os.path.ismount(top):
            mounting.mount_memory(top, "mode=700")
        (top / uid).mkdir(exist_ok=True)
    return top / uid / name


def ensure_on_host(
    data_dir: Path, uid: str, owners: OwnerKeeping, *, needs_exec: bool
) -> Path | None:
    """Return a pod's directory in a tmpfs of the host, if there is one. Raises OSError."""
    with _lock:
        top = host_memory.ensure(data_dir, needs_records=owners.are_recorded, needs_exec=needs_exec)
        if top is None:
            return None
        (top / uid).mkdir(exist_ok=True)
        return top / uid


def pods(data_dir: Path) -> set[str]:
    """Return the UIDs of all pods that have a directory in memory."""
    return {uid for place in _places(data_dir) for uid in names_in(place)}


def _places(data_dir: Path) -> list[Path]:
    on_host = host_memory.find(data_dir)
    return [data_dir / "memory", on_host] if on_host else [data_dir / "memory"]


def remove(data_dir: Path, uid: str) -> None:
    """Remove a pod's directory, and the place itself after the last one. Raises OSError."""
    with _lock:
        for place in _places(data_dir):
            _remove_from(place, uid)
        link = data_dir / host_memory.LINK
        if link.is_symlink() and host_memory.find(data_dir) is None:
            link.unlink()


def _remove_from(top: Path, uid: str) -> None:
    if set(names_in(top)) - {uid}:
        if uid:
            container_files.remove(top / uid)
        return
    if os.path.ismount(top):
        mounting.unmount(top)  # discards all contents atomically
    container_files.remove(top)
