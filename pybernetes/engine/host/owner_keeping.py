"""How a program keeps the owners of the files of images and volumes: for real, or as records.

A container with namespaces sees the real owners. The tracer cannot chown, so one user owns every
file, and a traced container sees the owners that are recorded in extended attributes
(`linux.ownership_records`).

A program calls `detect_owner_keeping` once, at its start, and passes the result on. So a node
agent's containers agree with its files until it restarts, even if the host's settings change.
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

    Unlike `become_root_if_possible`, this does not tell the rest of the engine that the process
    has entered the namespace. So new image layers do not get the `-owners` suffix, which marks
    layers with real owners. This process must have only one thread. Raises OSError.
    """
    if os.geteuid() == 0:
        return
    from . import restrictions  # Linux only

    if not restrictions.restriction(network=False):  # otherwise this user owns every file
        users.enter_own()


def detect_owner_keeping() -> OwnerKeeping:
    """Return whether this host needs real or recorded owners, as an `OwnerKeeping`.

    Unless this process is root, it starts a process that tries to create namespaces.
    """
    if is_root():
        return REAL_OWNERS
    from . import restrictions  # Linux only

    restriction = restrictions.restriction(network=False)
    if restriction and restrictions.can_trace():
        return OwnerKeeping(traced_because=restriction)
    return REAL_OWNERS
