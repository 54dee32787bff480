"""The types that describe a pod's volume on its node. Pure."""

from collections.abc import Mapping
from dataclasses import field

from pybernetes.machinery.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class File:
    """One file of a volume that the agent writes."""

    path: str
    """Relative to the volume."""
    content: bytes
    mode: int
    user: int | None = None
    """Whose it is, if not root's."""


@dataclass(frozen=True, slots=True)
class Written:
    """A volume whose files the agent writes and keeps current (configMap, secret, downwardAPI)."""

    name: str
    files: tuple[File, ...]
    in_memory: bool = False


@dataclass(frozen=True, slots=True)
class Empty:
    """A directory that lives and dies with the pod."""

    name: str
    in_memory: bool = False
    size_bytes: int = 0
    """How much of the memory it may take; 0: all that the machine has."""
    page_bytes: int = 0
    """Of which huge pages it is; 0: of ordinary memory."""


@dataclass(frozen=True, slots=True)
class Host:
    """A path of the node."""

    name: str
    path: str
    type: str
    read_only: bool = False
    volume: str = ""
    """The PersistentVolume; empty: the pod names the path itself."""


@dataclass(frozen=True, slots=True)
class Local:
    """A path of the node that is a volume: the pod's `fsGroup` gets it."""

    name: str
    path: str
    read_only: bool = False
    may_make: bool = False
    """Whether the agent makes the directory when it is first mounted."""
    is_device: bool = False
    """Containers get the device itself, not a file system on it."""
    volume: str = ""


@dataclass(frozen=True, slots=True)
class Remote:
    """What the machine's own mount program brings."""

    name: str
    type: str
    source: str
    options: tuple[str, ...] = ()
    read_only: bool = False
    volume: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Image:
    """The files of an image."""

    name: str
    reference: str
    pull_policy: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Csi:
    """What a CSI driver of this node mounts."""

    name: str
    driver: str
    handle: str
    """Which volume it is, as its driver knows it; of an inline one, made from pod and name."""
    volume: str = ""
    """The PersistentVolume; empty: it lives and dies with the pod."""
    attributes: Mapping[str, str] = field(default_factory=dict)
    type: str = ""
    """Of its file system; empty: the driver's usual one."""
    access_mode: str = ""
    """The first of the volume's, which its driver is told."""
    other_access_modes: tuple[str, ...] = ()
    options: tuple[str, ...] = ()
    read_only: bool = False
    is_device: bool = False
    stage_secret: tuple[str, str] | None = None
    """Namespace and name of the Secret with which it is staged, or published."""
    publish_secret: tuple[str, str] | None = None
    expand_secret: tuple[str, str] | None = None
    claim: str = ""
    """The PersistentVolumeClaim; empty: there is none."""
    grown_to: str = ""
    """The size that it has by now, if this node has yet to make use of it."""


Content = Written | Empty | Host | Local | Remote | Image | Csi


def is_read_only(content: Content) -> bool:
    """Whether no container may write to a volume, whatever its mount says."""
    return isinstance(content, Written | Image) or (
        not isinstance(content, Empty) and content.read_only
    )


def label(content: Content) -> str:
    """Return what messages call a volume: by its PersistentVolume, or by its name in the pod."""
    if isinstance(content, Host | Local | Remote | Csi) and content.volume:
        return content.volume
    return content.name
