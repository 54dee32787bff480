"""The isolation that a container gets on a rootless node, or in an in-process cluster."""

import os
from typing import Final

from pybernetes.machinery.host_restrictions import Restriction, format_waiting

from ...privileges import can_switch_users, is_root
from ..protocol import BoundMount, ContainerConfig, StartError

TOKEN_PATH: Final = "/var/run/secrets/kubernetes.io/serviceaccount"


def rootless_mode(
    config: ContainerConfig, restriction: Restriction | None, *, has_own_root: bool
) -> str:
    """Return `plain` where the machine's files are enough, and what can be had otherwise.

    Differs: a container for which they are enough goes without its account's token. Raises
    StartError for one that wants more than this agent may do.
    """
    if config.security.privileged and not is_root():
        text = f"container {config.name} is privileged, which a rootless node does not support"
        raise StartError("CreateContainerError", text)
    is_other = config.user not in (None, os.getuid()) or config.group not in (None, os.getgid())
    features = {
        "images": has_own_root,
        "volumes": not all(map(is_dispensable, config.mounts)),
        "readOnlyRootFilesystem": config.security.read_only_root,
        "devices": bool(config.devices),
        "runAsUser": is_other and not (restriction and can_switch_users()),
    }
    feature = next((name for name, is_needed in features.items() if is_needed), None)
    if feature is None:
        return "plain"
    refuse(feature, restriction)
    return "root" if is_root() else "user"


def refuse(feature: str, restriction: Restriction | None) -> None:
    """Raise StartError if the host forbids namespaces. The container then waits, and is retried."""
    if restriction is not None:
        raise StartError("CreateContainerError", format_waiting(feature, restriction))


def is_dispensable(mount: BoundMount) -> bool:
    """Say whether a container does without a mount where there are none."""
    return mount.optional or mount.target == TOKEN_PATH
