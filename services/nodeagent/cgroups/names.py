"""The default name of a node's root cgroup: `pybernetes-NODE-HASH`. Quick to import."""

import hashlib
import re
from pathlib import Path
from typing import Final

ROOT: Final = re.compile(r"pybernetes-.+-[0-9a-f]{10}")


def root_of(node_name: str, data_dir: Path) -> str:
    """Return a root cgroup that is unique among the nodes of this host."""
    return f"/pybernetes-{node_name}{suffix_of(data_dir)}"


def suffix_of(data_dir: Path) -> str:
    """Return how the root cgroup of the node with this data directory ends."""
    path = str(data_dir.absolute()).encode(errors="surrogateescape")
    return f"-{hashlib.sha256(path).hexdigest()[:10]}"
