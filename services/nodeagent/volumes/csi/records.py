"""The *records* of a node's CSI volumes: files that say what the driver must still undo.

- `volumes/UID/..csi/NAME.json`: a pod's volume. It is written before staging and publishing, so
  that even an interrupted mount can be undone.
- `csi/..released/HASH.json`: a *released* volume, which a pod has left staged. It stays until the
  volume is unstaged.

These paths are in the node's data directory. All functions block, and raise OSError.
"""

import hashlib
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

import msgspec

from pybernetes.linux.files import replace_file

from .. import files

POD_RECORDS = "..csi"
"""In a pod's directory; its name is not a valid volume name."""


class VolumeKey(NamedTuple):
    """Identifies a CSI volume."""

    driver: str
    handle: str

    def unique_name(self) -> str:
        """Return the volume's name in a Node's status."""
        return f"kubernetes.io/csi/{self.driver}^{self.handle}"


class Record(msgspec.Struct, array_like=True, frozen=True):
    """The content of a record."""

    driver: str
    handle: str
    is_attached: bool
    is_complete: bool = True
    """Whether the mount is known to be finished, its fsGroup included."""
    may_be_published: bool = True
    """False if the driver was not asked to publish the volume, or has refused."""

    @property
    def key(self) -> VolumeKey:
        return VolumeKey(self.driver, self.handle)


def path_of_target(target: Path) -> Path:
    """Return where the record of a pod's volume is, given the path that it is published at."""
    return target.parent / POD_RECORDS / f"{target.name}.json"


def path_of_released(data_dir: Path, key: VolumeKey) -> Path:
    digest = hashlib.sha256(key.unique_name().encode()).hexdigest()
    return data_dir / files.RELEASED / f"{digest}.json"


def write(path: Path, record: Record) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    replace_file(path, msgspec.json.encode(record), 0o666, fsync=False)


def read(path: Path) -> Record | None:
    """Return a record; None if it is missing, or a power loss has emptied it."""
    try:
        content = path.read_bytes().strip(b"\0")
    except FileNotFoundError:
        return None
    return msgspec.json.decode(content, type=Record) if content else None


def of_pod(pod_dir: Path) -> dict[Path, Record]:
    """Return a pod's records, by the paths that its volumes are published at."""
    paths = sorted((pod_dir / POD_RECORDS).glob("*.json"))
    return {pod_dir / path.stem: record for path in paths if (record := read(path))}


def of_all_pods(data_dir: Path) -> list[Record]:
    return [*_read_each((data_dir / "volumes").glob(f"*/{POD_RECORDS}/*.json"))]


def of_released(data_dir: Path) -> list[Record]:
    return [*_read_each((data_dir / files.RELEASED).glob("*.json"))]


def in_use(data_dir: Path) -> list[str]:
    """Return the attached volumes that this node's pods use, or that are still staged.

    They are reported in `status.volumesInUse`, which prevents their detachment.
    """
    # In this order, a record that moves from a pod to the released volumes is not missed.
    records = [*of_all_pods(data_dir), *of_released(data_dir)]
    return sorted({record.key.unique_name() for record in records if record.is_attached})


def _read_each(paths: Iterable[Path]) -> Iterator[Record]:
    return filter(None, map(read, paths))
