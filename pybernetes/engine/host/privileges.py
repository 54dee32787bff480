"""Checks what this process may do as root.

UID 0 is not enough: in an unprivileged container, it lacks the capabilities.
"""

import os
from functools import lru_cache

from pybernetes.linux import capabilities, is_gvisor
from pybernetes.linux.capabilities import KILL, SETGID, SETUID, SYS_ADMIN

from .user_namespace import is_inside


def is_root() -> bool:
    """Return whether this process may mount and chown, if only in its user namespace."""
    return is_inside() or _is_root_with(SYS_ADMIN)


def is_host_root() -> bool:
    """Return whether this process may mount and chown on the host, not only in a user namespace."""
    return not is_inside() and _is_root_with(SYS_ADMIN)


def can_switch_users() -> bool:
    """Return whether this process may start and stop processes of other users."""
    return _is_root_with(KILL, SETGID, SETUID)


@lru_cache(maxsize=2)
def _is_root_with(*required: int) -> bool:
    if SYS_ADMIN in required and is_gvisor():  # gVisor's CAP_SYS_ADMIN is of no use
        return False
    return os.geteuid() == 0 and capabilities.has(*required)
