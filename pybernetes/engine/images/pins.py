"""Keeps the loaded images of a cluster whose data directory has been moved.

A shared `LayerStore` finds a cluster's images by their path, so it cannot tell a moved cluster from
a deleted one. A loaded image cannot be pulled again. So `down`, after which a cluster may move,
leaves a *pin* in the store: a list of the layers of such images. A purge removes the pin.

The store has the pin as `pins/ID.json`, and the cluster's `Store` has that ID in its file `pin`. A
pin counts only while its cluster is *missing*: the recorded directory does not have that ID.

In this module, `layers` is a LayerStore's directory, and `cluster` a Store's. The caller of a
function that writes holds the LayerStore's exclusive lock.
"""

import json
import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from pybernetes.linux.files import names_in, replace_file, sync_directory

from ..container import read_record

DIRECTORY = "pins"
ID_FILE = "pin"
ID_BYTES = 16


class Pin(NamedTuple):
    """The layers that a cluster needs, wherever it is."""

    file: Path
    cluster: Path
    """Where the cluster's Store was last seen."""
    layer_names: list[str]

    def is_cluster_missing(self) -> bool:
        return _read_id(self.cluster) != self.file.stem


def is_pinned(cluster: Path) -> bool:
    """Return whether a cluster has ever been given a pin, which must then be kept up to date."""
    return bool(_read_id(cluster))


def has_moved(layers: Path, cluster: Path) -> bool:
    """Return whether a pinned cluster was moved or duplicated since its pin was written."""
    own_pin = _own_pin(layers, cluster)
    return is_pinned(cluster) and (own_pin is None or own_pin.cluster != cluster.resolve())


def write(layers: Path, cluster: Path, layer_names: Iterable[str]) -> None:
    """Create or update a cluster's pin, also with its new place. Raises OSError."""
    own_pin = _own_pin(layers, cluster)
    file = own_pin.file if own_pin else _file_of(layers, os.urandom(ID_BYTES).hex())
    pin = Pin(file, cluster.resolve(), sorted(layer_names))
    if pin == own_pin:
        return
    # The ID comes first. After a kill, a pin without it would look like a moved cluster's.
    if own_pin is None:
        replace_file(cluster / ID_FILE, file.stem.encode())
        sync_directory(cluster)
    file.parent.mkdir(exist_ok=True, mode=0o700)
    replace_file(file, json.dumps({"path": str(pin.cluster), "layers": pin.layer_names}).encode())
    sync_directory(file.parent)


def remove(layers: Path, cluster: Path) -> None:
    """Remove the pin of a cluster that is being deleted."""
    if own_pin := _own_pin(layers, cluster):
        own_pin.file.unlink(missing_ok=True)


def of_missing_clusters(layers: Path) -> list[Pin]:
    """Return the pins of the clusters that were moved, or deleted without a purge."""
    directory = layers / DIRECTORY
    pins = [_read(directory / name) for name in names_in(directory) if name.endswith(".json")]
    return [pin for pin in pins if pin and pin.is_cluster_missing()]


def _own_pin(layers: Path, cluster: Path) -> Pin | None:
    """Return a cluster's pin. A duplicate has the ID of its original, but not its pin."""
    pin_id = _read_id(cluster)
    pin = _read(_file_of(layers, pin_id)) if pin_id else None
    if pin and (pin.cluster == cluster.resolve() or pin.is_cluster_missing()):
        return pin
    return None


def _read(file: Path) -> Pin | None:
    record = read_record(file)
    return Pin(file, Path(record["path"]), record["layers"]) if record else None


def _read_id(cluster: Path) -> str:
    """Return a cluster's pin ID; empty if there is none, as on a disk that is not mounted."""
    with suppress(OSError, ValueError):
        return bytes.fromhex((cluster / ID_FILE).read_text()).hex()
    return ""


def _file_of(layers: Path, pin_id: str) -> Path:
    return layers / DIRECTORY / f"{pin_id}.json"
