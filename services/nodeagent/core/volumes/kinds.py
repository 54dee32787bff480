"""The types that describe a pod's volume on its node. Pure."""

from collections.abc import Mapping
from dataclasses import field

from pybernetes.primitives.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class File:
    """One file of a volume that the agent writes."""

    path: str
    """The file path, relative to the volume root."""
    content: bytes
    mode: int
    user: int | None = None
    """The owner's UID; None means root."""


@dataclass(frozen=True, slots=True)
class Written:
    """A volume whose files the agent writes and keeps current (configMap, secret, downwardAPI)."""

    name: str
    files: tuple[File, ...]
    in_memory: bool = False
    error: str = ""
    """Why the files cannot be updated; those that were last written stay."""


@dataclass(frozen=True, slots=True)
class Empty:
    """An emptyDir volume."""

    name: str
    in_memory: bool = False
    size_bytes: int = 0
    """Size limit of a memory-backed volume; 0 means unlimited."""
    page_bytes: int = 0
    """The huge page size; 0 means regular memory."""


@dataclass(frozen=True, slots=True)
class Host:
    """A hostPath volume."""

    name: str
    path: str
    type: str
    read_only: bool = False
    volume: str = ""
    """The PV's name; empty for an inline volume."""
    node_path: str = ""
    """The path that the pod or the PV names, once `path` has been translated to the host's."""
    is_on_host: bool = True
    """False once `path` is known to be in the node's own root."""


@dataclass(frozen=True, slots=True)
class Local:
    """A local PV; unlike hostPath, the pod's `fsGroup` applies to it."""

    name: str
    path: str
    read_only: bool = False
    may_create: bool = False
    """Whether the agent may create the directory on first mount."""
    is_device: bool = False
    """A raw block volume."""
    volume: str = ""
    """The PV's name."""
    type: str = ""
    """The file system type, if the path is a block device to mount."""
    options: tuple[str, ...] = ()
    """The mount options, if the path is a block device to mount."""
    is_exclusive: bool = False
    """Whether the PV is ReadWriteOncePod."""
    node_path: str = ""
    """As in `Host`."""
    is_on_host: bool = True
    """As in `Host`."""


@dataclass(frozen=True, slots=True)
class Remote:
    """A network file system, mounted with the host's `mount` program."""

    name: str
    type: str
    source: str
    options: tuple[str, ...] = ()
    read_only: bool = False
    volume: str = ""
    """The PV's name; empty for an inline volume."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Image:
    """An image volume."""

    name: str
    reference: str
    pull_policy: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Csi:
    """A CSI volume."""

    name: str
    driver: str
    handle: str
    """The driver's volume ID; for an inline volume, derived from the pod UID and name."""
    volume: str = ""
    """The PV's name; empty for an inline ephemeral volume."""
    attributes: Mapping[str, str] = field(default_factory=dict)
    type: str = ""
    """The file system type; empty uses the driver's default."""
    access_mode: str = ""
    """The PV's first access mode, which is passed to the driver."""
    other_access_modes: tuple[str, ...] = ()
    options: tuple[str, ...] = ()
    read_only: bool = False
    is_device: bool = False
    stage_secret: tuple[str, str] | None = None
    """Namespace and name of the Secret for staging; likewise for publishing and expanding."""
    publish_secret: tuple[str, str] | None = None
    expand_secret: tuple[str, str] | None = None
    is_exclusive: bool = False
    """Whether the PV is ReadWriteOncePod."""

    @property
    def is_inline(self) -> bool:
        """Whether this is an inline ephemeral volume, which has no PV."""
        return not self.volume


Content = Written | Empty | Host | Local | Remote | Image | Csi
"""A volume of any kind. Its `name` is the one in the pod's spec."""


def is_read_only(content: Content) -> bool:
    """Return whether a volume is read-only regardless of how it is mounted."""
    if isinstance(content, Written | Image):
        return True
    return not isinstance(content, Empty) and content.read_only


def label(content: Content) -> str:
    """Return a volume's name for messages: that of its PV, or else its name in the pod."""
    if isinstance(content, Host | Local | Remote | Csi) and content.volume:
        return content.volume
    return content.name
