"""One tmpfs for all pods of a node, for data that must never be written to disk.

Mounting one for each pod would cost more than all else of a volume. It is there only as long as
there are such pods, so that nothing stays of a node without pods.
"""

import os
import shutil
import threading
from pathlib import Path

from ..privileges import is_root
from . import mounting

_lock = threading.Lock()


def folder(data_dir: Path, uid: str) -> Path:
    """Return a pod's folder in memory, made if need be. Raises OSError.

    Differs: who is not root can mount nothing, and has it on the disk, where nobody else reads it.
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
    """Return the uids of all pods that have something in memory."""
    top = data_dir / "memory"
    return {each.name for each in top.iterdir()} if top.is_dir() else set()


def remove(data_dir: Path, uid: str) -> None:
    """Remove a pod's folder, and with the last one the memory. Raises OSError."""
    top = data_dir / "memory"
    with _lock:
        if pods(data_dir) - {uid}:
            shutil.rmtree(top / uid, ignore_errors=not (top / uid).exists())
            return
        if os.path.ismount(top):
            mounting.unmount(top)  # with all that is in it: nobody can be interrupted halfway
        if top.is_dir():
            shutil.rmtree(top)
