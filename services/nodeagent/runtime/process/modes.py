"""Chooses a container's `Mode`: the isolation that it gets from `pybernetes.engine`.

A `restriction` says why the host forbids namespaces; None means that it allows them.
"""

import os
from typing import Final

from pybernetes.engine.host.privileges import can_switch_users, is_host_root, is_root
from pybernetes.engine.spec import PLAIN, ROOT, TRACED, USER, Mode
from pybernetes.linux import landlock
from pybernetes.machinery.host_restrictions import Restriction, format_needs_root, format_waiting

from ...config import Config
from ..protocol import BoundMount, ContainerConfig, StartError

TOKEN_PATH: Final = "/var/run/secrets/kubernetes.io/serviceaccount"


def mode_of(
    node: Config,
    config: ContainerConfig,
    restriction: Restriction | None,
    *,
    has_own_root: bool,
    can_trace: bool,
) -> Mode:
    """Return the strongest mode that the host allows.

    `has_own_root` means that the container needs a root file system of its own. `can_trace` means
    that the tracer is available in place of namespaces. Raises StartError for a container that
    needs more than this agent is allowed to do, or that nothing can confine.

    Differs: a PLAIN container gets no service account token.
    """
    if not node.is_rootless:
        return ROOT
    if config.security.privileged and not (is_root() or (can_trace and has_own_root)):
        # A restriction is reported first, because the error below suggests other settings,
        # which would not help on such a host.
        require_namespaces("privileged", restriction)
        raise StartError("CreateContainerError", format_needs_root("privileged"))
    if restriction is None:
        return ROOT if is_host_root() else USER
    if config.devices:
        require_namespaces("devices", restriction)
    if can_trace:
        return TRACED
    is_own_user = config.user in (None, os.getuid()) and config.group in (None, os.getgid())
    # Each of these features needs more than a plain process.
    features = {
        "images": has_own_root,
        "volumes": not all(map(is_dispensable, config.mounts)),
        "readOnlyRootFilesystem": config.security.read_only_root,
        "runAsUser": not (is_own_user or can_switch_users()),
        "confinement": not landlock.is_available(),
    }
    for feature, is_needed in features.items():
        if is_needed:
            require_namespaces(feature, restriction)
    return PLAIN


def require_namespaces(feature: str, restriction: Restriction | None) -> None:
    """Raise StartError if the host forbids namespaces. The container then waits, and is retried."""
    if restriction is not None:
        raise StartError("CreateContainerError", format_waiting(feature, restriction))


def is_dispensable(mount: BoundMount) -> bool:
    """Return whether a mount may be skipped when mounting is not possible."""
    return mount.optional or mount.target == TOKEN_PATH
