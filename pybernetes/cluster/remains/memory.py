"""The directories in the host's memory that hold the volumes of nodes that cannot mount."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path

from pybernetes.linux.removal import remove_tree
from pybernetes.services.nodeagent.volumes import host_memory

from .remain import Remain


def find(data_dir: Path) -> Iterator[Remain]:
    for directory in host_memory.of_cluster(data_dir / "nodes"):
        yield Remain(f"directory {directory}", partial(remove_tree, directory))
