"""The isolation that a container gets on a rootless node, or in an in-process cluster."""

import os
from typing import Final

from pybernetes.engine.host.privileges import can_switch_users, is_host_root, is_root
from pybernetes.machinery.host_restrictions import Restriction, format_needs_root, format_waiting

from ..protocol import BoundMount, ContainerConfig, StartError

TOKEN_PATH: Final = "/var/run/secrets/kubernetes.io/serviceaccount"


def rootless_mode(
    config: ContainerConfig, restriction: Restriction | None, *, has_own_root: bool, can_trace: bool
) -> str:
    """Return the isolation mode: `plain` if no namespaces are needed, else `root` or `user`.

    Where namespaces are needed but forbidden, it is `traced` if the host allows that.

    Differs: a `plain` container gets no service account token. Raises StartError for a container
    that needs more than this agent is allowed to do.
    """
    if config.security.privileged and not is_root():
        raise StartError("CreateContainerError", format_needs_root("privileged"))
    is_other_user = config.user not in (None, os.getuid()) or config.group not in (
        None,
        os.getgid(),
    )
    features = {
        "images": has_own_root,
        "volumes": not all(map(is_dispensable, config.mounts)),
        "readOnlyRootFilesystem": config.security.read_only_root,
        "devices": bool(config.devices),
        "runAsUser": is_other_user and not (restriction and can_switch_users()),
    }
    feature = next((name for name, is_needed in features.items() if is_needed), None)
    if feature is None:
        return "plain"
    if can_trace and not config.devices:
        return "traced"
    refuse("devices" if can_trace else feature, restriction)
    return "root" if is_host_root() else "user"


def refuse(feature: str, restriction: Restriction | None) -> None:
    """Raise StartError if the host forbids namespaces. The container then waits, and is retried."""
    if restriction is not None:
        raise StartError("CreateContainerError", format_waiting(feature, restriction))


def is_dispensable(mount: BoundMount) -> bool:
    """Return whether a mount may be skipped when mounting is not possible."""
    return mount.optional or mount.target == TOKEN_PATH
