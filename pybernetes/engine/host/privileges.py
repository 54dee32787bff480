"""Checks the agent's capabilities: UID 0 in an unprivileged container is still rootless."""

import os
from functools import lru_cache
from typing import Final

from pybernetes.linux.machine import has_capabilities, is_gvisor

from .user_namespace import is_inside

CAP_KILL, CAP_SETGID, CAP_SETUID = 1 << 5, 1 << 6, 1 << 7
CAP_SYS_ADMIN: Final = 1 << 21
"""The capability bit that is required for mounting."""


def is_root() -> bool:
    """Return whether the agent may mount and chown, if only in a rootless cluster's namespaces."""
    return is_inside() or _is_root_with(CAP_SYS_ADMIN)


def is_host_root() -> bool:
    """Return whether the cluster's user may mount and chown."""
    return not is_inside() and _is_root_with(CAP_SYS_ADMIN)


def can_switch_users() -> bool:
    """Return whether the agent may start and stop processes of other users."""
    return _is_root_with(CAP_KILL | CAP_SETGID | CAP_SETUID)


@lru_cache(maxsize=2)
def _is_root_with(capabilities: int) -> bool:
    if capabilities & CAP_SYS_ADMIN and is_gvisor():
        return False
    return os.geteuid() == 0 and has_capabilities(capabilities)
