"""One tmpfs for all pods of a node, for data that must never be written to disk.

A mount per pod would dominate the cost of a volume. The tmpfs is mounted only while a pod uses it,
so a node without pods leaves nothing behind.
"""

import os
import threading
from pathlib import Path

from pybernetes.engine.host.privileges import is_root
from pybernetes.linux import mounting
from pybernetes.linux.removal import remove_tree

_lock = threading.Lock()


def ensure_folder(data_dir: Path, uid: str) -> Path:
    """Return a pod's directory on the tmpfs, creating it if necessary. Raises OSError.

    Differs: a rootless agent cannot mount, so it uses a private directory on disk.
    """
    top = data_dir / "memory"
    with _lock:
        if not (top / uid).is_dir():
            top.mkdir(parents=True, exist_ok=True, mode=0o700)
            if is_root() and not os.path.ismount(top):
                mounting.mount_memory(top, "mode=700")
            (top / uid).mkdir(exist_ok=True)
    return top / uid


def pods(data_dir: Path) -> set[str]:
    """Return the UIDs of all pods that have a directory on the tmpfs."""
    top = data_dir / "memory"
    return {path.name for path in top.iterdir()} if top.is_dir() else set()


def remove(data_dir: Path, uid: str) -> None:
    """Remove a pod's directory, and unmount the tmpfs after the last one. Raises OSError."""
    top = data_dir / "memory"
    with _lock:
        if pods(data_dir) - {uid}:
            remove_tree(top / uid)
            return
        if os.path.ismount(top):
            mounting.unmount(top)  # discards all contents atomically
        remove_tree(top)
