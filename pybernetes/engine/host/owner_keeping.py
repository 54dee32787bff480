"""How a program keeps the owners of the files of images and volumes: for real, or as records.

A container with namespaces sees the real owners. Under the tracer, one user owns every file, and
the container sees the owners in `linux.ownership_records`.

A program detects the way once, at its start, and passes the value on. So a node agent's containers
agree with its files until the agent restarts, even if the host's settings change meanwhile.
"""

from typing import Final, NamedTuple

from pybernetes.machinery.host_restrictions import Restriction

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


def detect_owner_keeping() -> OwnerKeeping:
    """Return the way that the process runtime needs on this host. Without root, a fork probes."""
    if is_root():
        return REAL_OWNERS
    from . import restrictions  # Linux only

    restriction = restrictions.restriction(network=False)
    if restriction and restrictions.can_trace():
        return OwnerKeeping(traced_because=restriction)
    return REAL_OWNERS
