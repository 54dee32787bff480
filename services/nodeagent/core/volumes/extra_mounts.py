"""Extra mounts: host paths that a node sees at another path, as in kind. Pure."""

import posixpath
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from pybernetes.primitives.dataclass import dataclass

ROOT: Final = Path("/")


@dataclass(frozen=True, slots=True)
class ExtraMount:
    """A file or directory of the host, and its path on the node."""

    host_path: Path
    node_path: Path
    read_only: bool = False


def parse(values: Iterable[str]) -> list[ExtraMount]:
    """Parse HOST_PATH:NODE_PATH[:ro] values. Raises ValueError.

    The result is sorted so that a mount precedes the mounts below it.
    """
    mounts = []
    for text in values:
        host, node, *options = text.split(":") if ":" in text else (text, "")
        if not (host.startswith("/") and node.startswith("/") and options in ([], ["ro"])):
            raise ValueError(
                f'--extra-mounts: Invalid value: "{text}": must have the form /host:/node[:ro]'
            )
        mounts.append(
            ExtraMount(Path(host), Path(posixpath.normpath(node)), read_only=bool(options))
        )
    return sorted(mounts, key=lambda mount: mount.node_path)


def resolve(mounts: Iterable[ExtraMount], path: Path) -> ExtraMount | None:
    """Return where a node's path is on the host; None if it is in no mount.

    The result is the innermost enclosing mount, narrowed to `path`. For example, the mount
    `/home/me:/data` and the path `/data/db` give `/home/me/db:/data/db`.
    """
    enclosing = (mount for mount in mounts if path.is_relative_to(mount.node_path))
    mount = max(enclosing, key=lambda mount: mount.node_path, default=None)
    if mount is None:
        return None
    return ExtraMount(mount.host_path / path.relative_to(mount.node_path), path, mount.read_only)
