"""How a program keeps the owners of the files of images and volumes: for real, or as records.

A container with namespaces sees the real owners. Where the host forbids namespaces, a tracer
emulates the container with ptrace. Then one user owns every file, and the container sees the owners
that are recorded in extended attributes (`linux.ownership_records`).

A program detects the way once, at its start, and passes the value on. So a node agent's containers
agree with its files until the agent restarts, even if the host's settings change meanwhile.
"""

import os
from typing import Final, NamedTuple

from pybernetes.linux import users
from pybernetes.machinery.host_restrictions import Restriction

from . import user_namespace
from .privileges import is_root


class OwnerKeeping(NamedTuple):
    """The way in which new files get their owners."""

    traced_because: Restriction | None
    """Why containers run under the tracer; None if they do not."""

    @property
    def are_recorded(self) -> bool:
        """Whether a new file gets a record instead of its owner."""
        return self.traced_because is not None


REAL_OWNERS: Final = OwnerKeeping(traced_because=None)
"""Files get their owners with chown, as far as this process may call it."""


def become_root_if_possible() -> None:
    """Enter a user namespace with the user's subordinate IDs, where files have their real owners.

    This process must have only one thread. Raises OSError.
    """
    from . import restrictions  # Linux only

    if is_root() or restrictions.restriction(network=False):
        return
    user_namespace.enter_new()


def gain_access_to_container_files() -> None:
    """Enter a user namespace, if that is needed to read and own the files of all container users.

    Unlike `become_root_if_possible`, this does not call `user_namespace.record_entry`, so new
    layers are not named as having owners. This process must have only one thread. Raises OSError.
    """
    if os.geteuid() == 0:
        return
    from . import restrictions  # Linux only

    if not restrictions.restriction(network=False):  # otherwise this user owns every file
        users.enter_own()


def detect_owner_keeping() -> OwnerKeeping:
    """Return the way that the process runtime needs on this host. Without root, a fork probes."""
    if is_root():
        return REAL_OWNERS
    from . import restrictions  # Linux only

    restriction = restrictions.restriction(network=False)
    if restriction and restrictions.can_trace():
        return OwnerKeeping(traced_because=restriction)
    return REAL_OWNERS
