r"""The kernel's table of mounts, /proc/PID/mountinfo. Source: proc_pid_mountinfo(5).

A line is `ID PARENT DEVICE ROOT PATH OPTIONS [TAG...] - TYPE SOURCE OPTIONS`. Exactly one space
separates two fields, so the source can be empty. Paths are any bytes, and only space, tab, newline
and backslash are escaped in them. Each file system prints the last field itself, and some escape
nothing: 9p on WSL shows `path=C:\Program Files`.

Text is decoded as file names are, so `os.fsencode` gives the original bytes.
"""

import os
from typing import NamedTuple

_ESCAPES = {b" ": rb"\040", b"\t": rb"\011", b"\n": rb"\012", b"#": rb"\043", b"\\": rb"\134"}
"""The backslash is last, so that unescaping it cannot produce another escape sequence."""
_DELETED_SUFFIX = b"//deleted"
"""Follows the root of a bind mount whose source was deleted."""
_FIXED_FIELDS = 6


class Mounted(NamedTuple):
    """A line of mountinfo."""

    path: str
    type: str
    options: str = ""
    """The options of the file system, not of this mount, as the file system printed them."""
    source: str = ""
    root: str = "/"
    """The directory of the file system that is mounted at `path`."""
    mount_options: str = "rw"
    """The options of this mount, such as `ro,nosuid,noatime`."""
    tags: tuple[str, ...] = ()
    """The optional fields, such as `shared:1`."""
    id: int = 0
    parent_id: int = 0
    device: str = "0:0"

    @property
    def is_shared(self) -> bool:
        """Whether the mount has shared propagation."""
        return any(tag.startswith("shared:") for tag in self.tags)

    @property
    def is_slave(self) -> bool:
        """Whether mounts propagate to this mount from another one."""
        return any(tag.startswith("master:") for tag in self.tags)


def parse(content: bytes, containing: str = "") -> list[Mounted]:
    """Return the mounts in their order, and skip each line that describes none.

    Such a line is the rest of a file system's options after a raw newline. A node has thousands of
    mounts, so `containing` saves the work for lines that do not have that part of a path.
    """
    wanted = _escape(containing)
    lines = (line for line in content.split(b"\n") if wanted in line)
    return [mounted for line in lines if (mounted := _parse_line(line))]


def _parse_line(line: bytes) -> Mounted | None:
    mount_part, separator, file_system_part = line.partition(b" - ")
    fields = mount_part.split(b" ")
    if not separator or len(fields) < _FIXED_FIELDS:
        return None
    mount_id, parent_id, device, root, path, mount_options, *tags = fields
    if not (mount_id.isdigit() and parent_id.isdigit() and path.startswith(b"/")):
        return None
    file_system_type, _, source_and_options = file_system_part.partition(b" ")
    source, _, options = source_and_options.partition(b" ")
    return Mounted(
        path=_unescape(path),
        type=_unescape(file_system_type),
        options=os.fsdecode(options),
        source=_unescape(source),
        root=_unescape(root.removesuffix(_DELETED_SUFFIX)),
        mount_options=os.fsdecode(mount_options),
        tags=tuple(os.fsdecode(tag) for tag in tags if tag),  # gVisor prints an empty one
        id=int(mount_id),
        parent_id=int(parent_id),
        device=os.fsdecode(device),
    )


def format_line(mounted: Mounted) -> bytes:
    """Return a mount's line of mountinfo."""
    fields = (
        b"%d %d" % (mounted.id, mounted.parent_id),
        os.fsencode(mounted.device),
        _escape(mounted.root),
        _escape(mounted.path),
        os.fsencode(" ".join((mounted.mount_options, *mounted.tags))),
        b"-",
        _escape(mounted.type),
        _escape(mounted.source),
        os.fsencode(mounted.options),
    )
    return b" ".join(fields) + b"\n"


def format_fstab_line(mounted: Mounted) -> bytes:
    """Return a mount's line of /proc/PID/mounts, without the options of its file system."""
    fields = (mounted.source, mounted.path, mounted.type, mounted.mount_options)
    return b" ".join(_escape(field) for field in fields) + b" 0 0\n"


def _unescape(field: bytes) -> str:
    if b"\\" in field:
        for character, escaped in _ESCAPES.items():
            field = field.replace(escaped, character)
    return os.fsdecode(field)


def _escape(text: str) -> bytes:
    field = os.fsencode(text)
    for character in (b"\\", b" ", b"\t", b"\n"):  # "#" is escaped only in a source, by new kernels
        field = field.replace(character, _ESCAPES[character])
    return field
