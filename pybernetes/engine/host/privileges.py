"""Checks this process's privileges: UID 0 in an unprivileged container is still rootless."""

import os
from functools import lru_cache

from pybernetes.linux import capabilities
from pybernetes.linux.capabilities import KILL, SETGID, SETUID, SYS_ADMIN
from pybernetes.linux.machine import is_gvisor

from .user_namespace import is_inside


def is_root() -> bool:
    """Return whether it may mount and chown, if only in a rootless cluster's namespaces."""
    return is_inside() or _is_root_with(SYS_ADMIN)


def is_host_root() -> bool:
    """Return whether the cluster's user may mount and chown."""
    return not is_inside() and _is_root_with(SYS_ADMIN)


def can_switch_users() -> bool:
    """Return whether it may start and stop processes of other users."""
    return _is_root_with(KILL, SETGID, SETUID)


@lru_cache(maxsize=2)
def _is_root_with(*numbers: int) -> bool:
    if SYS_ADMIN in numbers and is_gvisor():
        return False
    return os.geteuid() == 0 and capabilities.has(*numbers)
