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

from pybernetes.linux import mounting

from .remain import Remain

OWN_PLACES: Final = re.compile(
    r"""
    run/node-networks/[^/]+\.netns
    | nodes/node-\d+/(
        (pods | volumes | docker | cri)/[^/]+/.+  # in the directory of a pod
        | (csi | plugins/kubernetes\.io/csi)/.+   # the staged volumes of CSI drivers
    )
    """,
    re.VERBOSE | re.DOTALL,
)
MEMORY: Final = re.compile(r"nodes/node-\d+/memory(/.+)?", re.DOTALL)
"""Matches the tmpfs with the Secrets and other volumes of a node's pods, and all that is on it."""


def find(data_dir: Path) -> Iterator[Remain]:
    """Yield the mounts, the latest first."""
    top = os.path.realpath(data_dir)
    for mounted in reversed(mounting.below(top)):
        place = os.path.relpath(mounted.path, top)
        if OWN_PLACES.fullmatch(place) or MEMORY.fullmatch(place):
            yield Remain(f"mount {mounted.path}", partial(_unmount, mounted.path))


def _unmount(path: str) -> None:
    try:
        mounting.unmount(path)
    except OSError as error:
        # The unmounting of a peer may have propagated here.
        if error.errno not in (errno.EINVAL, errno.ENOENT):
            raise
