"""Tells a shared image store that a cluster may now move, or is being deleted.

See `engine.images.pins`. The engine is imported late, because it is slow to import and needs Linux.
"""

import errno
import os
from pathlib import Path
from typing import TYPE_CHECKING

from pybernetes.cluster.spec import ClusterSpec

if TYPE_CHECKING:
    from pybernetes.engine.images.store import Store


def pin(data_dir: Path) -> None:
    """Keep a stopped cluster's loaded images, even if it is moved. Raises OSError."""
    if store := _shared_store(data_dir):
        try:
            store.pin()
        except OSError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT):  # `down` must work on a full disk
                raise
            print(
                "Warning: The disk is full; repeat `pybernetes down` before you move the cluster."
            )


def unpin(data_dir: Path) -> None:
    """Let a cluster's loaded images be freed once it is gone. Raises OSError."""
    if store := _shared_store(data_dir):
        store.unpin()


def _shared_store(data_dir: Path) -> "Store | None":
    """Return a cluster's images, if their layers are in a shared store of this user."""
    path = ClusterSpec(data_dir).image_store
    if not (path / "shared").exists():
        return None
    from pybernetes.engine.images.store import Store

    store = Store(path)
    layers = store.layers.path / "layers"
    # Root must create no files in another user's store.
    is_own = layers.exists() and layers.stat().st_uid == os.geteuid()
    return store if is_own else None
