"""The on-disk checkpoint of prepared DRA claims, so that a restarted agent can unprepare them."""

from pathlib import Path

import msgspec

from pybernetes.linux.files import replace_file

from ..core.devices.health import PreparedDevice


class Prepared(msgspec.Struct, frozen=True, kw_only=True):
    """A ResourceClaim for which NodePrepareResources has been requested."""

    namespace: str
    name: str
    uid: str
    drivers: tuple[str, ...]
    pods: tuple[str, ...]
    """UIDs of the pods on this node that use the claim."""
    devices: tuple[PreparedDevice, ...] = ()


def read(directory: Path) -> dict[str, Prepared]:
    """Return all checkpoint entries, by claim UID."""
    paths = sorted(directory.glob("*.json")) if directory.is_dir() else ()
    entries = (msgspec.json.decode(path.read_bytes(), type=Prepared) for path in paths)
    return {each.uid: each for each in entries}


def write(directory: Path, entry: Prepared) -> None:
    """Write an entry atomically, or remove it if no pod is left."""
    path = directory / f"{entry.uid}.json"
    if not entry.pods:
        path.unlink(missing_ok=True)
        return
    directory.mkdir(exist_ok=True)
    replace_file(path, msgspec.json.encode(entry), 0o666)
