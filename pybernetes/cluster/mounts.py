"""The setting `mounts`: the host's paths that a cluster's nodes have, from `up --mount`.

It is a comma-separated list of HOST_PATH:NODE_PATH[:ro], with absolute paths.
"""

import os
from typing import Final

WHOLE_HOST: Final = "/:/"
"""The mount with which a node has no file system of its own."""
READ_ONLY: Final = "ro"


def parse(text: str) -> str:
    """Return the setting's form of HOST_PATH[:NODE_PATH][:ro], or of a list of them.

    Raises ValueError.
    """
    return ",".join(map(_parse_one, filter(None, text.split(","))))


def _parse_one(text: str) -> str:
    host_path, *rest = text.split(":")
    options = [rest.pop()] if rest[-1:] == [READ_ONLY] else []
    if not host_path or len(rest) > 1 or not all(map(os.path.isabs, rest)):
        raise ValueError("must have the form HOST_PATH[:NODE_PATH][:ro], with NODE_PATH absolute")
    host_path = os.path.abspath(os.path.expanduser(host_path))
    if "," in host_path or ":" in host_path:
        raise ValueError(f"{host_path} has a comma or a colon; mount a symlink to it instead")
    node_path = os.path.normpath(rest[0]) if rest else host_path
    return ":".join((host_path, node_path, *options))


def host_paths(mounts: str) -> list[str]:
    """Return the HOST_PATH of each mount."""
    return [mount.partition(":")[0] for mount in filter(None, mounts.split(","))]


def has_whole_host(mounts: str) -> bool:
    """Return whether the nodes have the host's file system instead of their own."""
    return WHOLE_HOST in mounts.split(",")
