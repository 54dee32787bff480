"""The mounts that node agents, and the CSI drivers that they call, make in a data directory.

A user may mount the directory itself, a node's, or one such as `volumes`. Those mounts stay.
"""

import errno
import os
import re
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

from pybernetes.formats.mountinfo import Mounted
from pybernetes.linux import mounting

from .remain import Remain

OWN_PLACES: Final = re.compile(
    r"""
    run/node-networks/[^/]+\.netns
    | nodes/node-\d+/(
        pods/[^/]+/(netns | ipcns | userns | shm)
        | (volumes | memory)/[^/]+/.+             # in the volumes of a pod
        | (csi | plugins/kubernetes\.io/csi)/.+   # the staged volumes of CSI drivers
        | host-paths/.+                           # what pods have mounted in the node's own root
    )
    """,
    re.VERBOSE | re.DOTALL,
)
MEMORY: Final = re.compile(r"nodes/node-\d+/memory")
"""Matches the place of the tmpfs with the Secrets and other volumes of a node's pods."""


def find(data_dir: Path) -> Iterator[Remain]:
    """Yield the mounts, except those that go with another one of them."""
    top = os.path.realpath(data_dir)
    own = {mounted.id: mounted for mounted in mounting.below(top) if _is_own(mounted, top)}
    for mounted in reversed(own.values()):
        if mounted.parent_id not in own:
            yield Remain(f"mount {mounted.path}", partial(_unmount, mounted.path))


def _is_own(mounted: Mounted, data_dir: str) -> bool:
    place = os.path.relpath(mounted.path, data_dir)
    if MEMORY.fullmatch(place):
        return mounted.type == "tmpfs" and "mode=700" in mounted.options.split(",")
    return OWN_PLACES.fullmatch(place) is not None


def _unmount(path: str) -> None:
    """Detach a mount with all that is mounted on it."""
    try:
        mounting.unmount_tree(path)
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.ENOENT):  # it is gone, or still covered
            raise
