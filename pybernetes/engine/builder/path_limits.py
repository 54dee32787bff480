"""Rejects the paths that an image layer cannot hold."""

import posixpath

from ..host.tree_stream import DEPTH_MAX
from ..layer_stack import WHITEOUT


def check_name(path: str) -> None:
    """Raise ValueError if a file would be taken for a whiteout, a layer's marker for a deletion."""
    if posixpath.basename(path).startswith(WHITEOUT):
        raise ValueError(f"{path}: in an image, no name can start with {WHITEOUT}")


def check_path_depth(path: str) -> None:
    """Raise ValueError if a path is so deep that its layer could not be packed."""
    if path.count("/") > DEPTH_MAX:
        raise ValueError(f"directories are nested more than {DEPTH_MAX} deep")
