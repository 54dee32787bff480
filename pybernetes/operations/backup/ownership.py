"""Decides whether a cluster may replace or delete a file: only an archive of its own.

The file must be of the same kind, a backup or a saved cluster, because a backup has no volumes.
"""

import errno
import re
import secrets
from dataclasses import field

import msgspec

from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.linux.files import replace_file
from pybernetes.linux.presence import exists
from pybernetes.primitives.dataclass import dataclass

from . import archive
from .archive import Manifest
from .destinations import SUFFIX, Destination
from .locations import S3

ID_FILE = "backup-id"
"""The file with the *backup ID*, which marks the archives that one data directory has written.

It is not backed up, so a restored copy of a cluster never deletes the original's archives.
"""
ID_BYTES = 6
_CA_KEY = "pki/ca.key"
_KINDS = {
    archive.FORMAT: "a backup",
    archive.FORMAT_WITH_PARTS: "a saved cluster",
}
_GENERATED_NAME = re.compile(rf"pybernetes-.*\d{{8}}T\d{{6}}Z{re.escape(SUFFIX)}")


@dataclass(frozen=True, slots=True, kw_only=True)
class Origin:
    """What an archive says about its kind, and about the cluster that wrote it."""

    format: int
    time: str
    backup_id: str
    cluster_id: str
    name: str
    ca_key: bytes = field(repr=False)

    def is_same_cluster(self, other: Origin) -> bool:
        """Return whether one cluster has written both archives.

        The backup ID survives a rotation of the keys. The other fields survive a restore, and are
        in the archives of every release.
        """
        if self.backup_id and self.backup_id == other.backup_id:
            return True
        if self.cluster_id or other.cluster_id:
            return self.cluster_id == other.cluster_id
        # The name is compared because an earlier release's copy has the original's CA, and no ID.
        return self.ca_key == other.ca_key and self.name == other.name


class _Spec(msgspec.Struct, frozen=True):
    name: str = ""
    cluster_id: str = ""


class _ControlPlane(msgspec.Struct, frozen=True):
    """The fields of control-plane.json that tell clusters apart."""

    spec: _Spec
    files: dict[str, bytes]


def origin_of(manifest: Manifest, control_plane: bytes) -> Origin:
    """Return the origin that an archive's first two files state. Raises ValueError."""
    decoded = msgspec.json.decode(control_plane, type=_ControlPlane)
    return Origin(
        format=manifest.format,
        time=manifest.time,
        backup_id=manifest.backup_id,
        cluster_id=decoded.spec.cluster_id,
        name=decoded.spec.name,
        ca_key=decoded.files.get(_CA_KEY, b""),
    )


def parse_origin(head: bytes, url: str) -> Origin:
    """Return the origin of the archive that starts with `head`. Raises ClusterError."""
    try:
        return origin_of(*archive.parse_head(head))
    except (ValueError, msgspec.DecodeError, RecursionError) as error:
        raise ClusterError(f"{url} is not an archive that this release can read") from error


def read_origin(target: Destination, name: str) -> Origin | None:
    """Return a file's origin; None if it is missing or empty. Raises ClusterError or OSError."""
    url = target.url(name)
    head = target.head(name, archive.HEAD_BYTES)
    if head is None:
        raise UnreadableError(f"{url} cannot be read, so it may be another user's or cluster's")
    return parse_origin(head, url) if head else None


class UnreadableError(ClusterError):
    """A file's origin is unknown, because reading it is denied."""


def require_own(found: Origin, own: Origin, url: str) -> None:
    """Raise ClusterError unless the archive at `url` has our kind and cluster."""
    if found.format != own.format:
        raise ClusterError(f"{url} is {_KINDS[found.format]}, not {_KINDS[own.format]}")
    if not found.is_same_cluster(own):
        named = f", named {found.name!r}" if found.name else ""
        raise ClusterError(f"{url} is an archive of another cluster{named}")


def require_replaceable(target: Destination, name: str, own: Origin) -> Origin | None:
    """Return the origin of the archive that a new one would replace, if there is one.

    Raises ClusterError if the file must be kept, and OSError.
    """
    url = target.url(name)
    try:
        if found := read_origin(target, name):
            require_own(found, own, url)
    except ClusterError as error:
        # To write-only credentials, S3 does not even say that a key is missing. A name with the
        # current time is the only kind that such credentials can safely write.
        is_new_key = url.startswith(S3) and _GENERATED_NAME.fullmatch(name)
        if is_new_key and isinstance(error, UnreadableError):
            return None
        raise ClusterError(f"{error}; delete it, or choose another name") from None
    return found


def ensure_backup_id(spec: ClusterSpec) -> str:
    """Return the backup ID, after creating it if necessary; empty if the disk is full."""
    file = spec.data_dir / ID_FILE
    if not exists(file):
        try:
            replace_file(file, secrets.token_hex(ID_BYTES).encode())
        except OSError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT, errno.EROFS):
                raise
            return ""  # a cluster on a failing disk needs its backup most
    return file.read_text().strip()
