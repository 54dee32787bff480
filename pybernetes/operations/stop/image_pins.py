"""Tells a shared image store that a cluster may now move, or is being deleted.

See `engine.images.pins`. The engine is imported late, because it is slow to import and needs Linux.
"""

import os
from pathlib import Path
from typing import TYPE_CHECKING

from pybernetes.cluster.spec import ClusterSpec

if TYPE_CHECKING:
    from pybernetes.engine.images.store import Store


def pin(data_dir: Path) -> None:
    """Keep a stopped cluster's loaded images, even if it is moved."""
    if store := _shared_store(data_dir):
        try:
            store.pin()
        except OSError as error:  # `down` must work on a full or read-only disk
            advice = "repeat `pybernetes down` before you move the cluster"
            print(f"Warning: cannot pin the images: {error}; {advice}.")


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
