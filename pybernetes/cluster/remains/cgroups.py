"""The root cgroups of a cluster's nodes, with all that is in them.

A rootless cluster has its cgroups in a scope, which systemd removes after its last process.
"""

import os
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

from pybernetes.linux import mounting
from pybernetes.services.nodeagent.cgroups import names

from ..spec import NODES_MAX
from .remain import Remain


def find(data_dir: Path) -> Iterator[Remain]:
    """Yield each node's root cgroup."""
    roots = _all_roots()
    if not roots:
        return
    node_dirs = (data_dir / "nodes" / f"node-{number}" for number in range(1, NODES_MAX + 1))
    suffixes = tuple(names.suffix_of(node_dir) for node_dir in node_dirs)
    for root in sorted(roots):
        if root.endswith(suffixes):
            yield Remain(f"cgroup /{root}", partial(_remove, root))


def _all_roots() -> set[str]:
    """Return the names of the root cgroups of this user's nodes, in any hierarchy."""
    roots: set[str] = set()
    for mounted in mounting.below("/sys/fs/cgroup"):
        if mounted.type not in ("cgroup", "cgroup2") or not os.access(mounted.path, os.W_OK):
            continue
        with suppress(FileNotFoundError, PermissionError):  # another mount hides it
            roots.update(filter(names.ROOT.fullmatch, os.listdir(mounted.path)))
    return roots


def _remove(root: str) -> None:
    from pybernetes.services.nodeagent.cgroups import leftovers

    leftovers.remove_root(root)
