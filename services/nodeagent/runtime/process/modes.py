"""The isolation that a container gets on a rootless node, or in an in-process cluster."""

import os
from typing import Final

from ...privileges import is_root
from ..protocol import BoundMount, ContainerConfig, StartError

TOKEN_PATH: Final = "/var/run/secrets/kubernetes.io/serviceaccount"


def rootless_mode(config: ContainerConfig, *, has_own_root: bool) -> str:
    """Return `plain` where the machine's files are enough, and what can be had otherwise.

    Differs: a container for which they are enough goes without its account's token. Raises
    StartError for one that wants more than this agent may do.
    """
    if config.security.privileged and not is_root():
        text = f"container {config.name} is privileged, which a rootless node does not support"
        raise StartError("CreateContainerError", text)
    needs_files = has_own_root or config.security.read_only_root or bool(config.devices)
    is_other = config.user not in (None, os.getuid()) or config.group not in (None, os.getgid())
    if not (needs_files or is_other) and all(map(is_dispensable, config.mounts)):
        return "plain"
    return "root" if is_root() else "user"


def is_dispensable(mount: BoundMount) -> bool:
    """Say whether a container does without a mount where there are none."""
    return mount.optional or mount.target == TOKEN_PATH
