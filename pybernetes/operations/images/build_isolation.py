"""Gives a build's process the privileges that RUN needs, or else chooses the tracer.

Root builds in a mount namespace, and another user first enters a user namespace. Where that is not
possible, commands run under the tracer. In a namespace, files have their real owners; the tracer
only records them.
"""

from typing import NamedTuple

from pybernetes.cluster import host_isolation
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.engine.host import privileges, restrictions, user_namespace
from pybernetes.engine.host.owner_keeping import REAL_OWNERS, OwnerKeeping
from pybernetes.engine.images.layer_kinds import is_machine_root
from pybernetes.engine.spec import ROOT, TRACED, USER, Mode
from pybernetes.linux import mounting, namespaces
from pybernetes.machinery.host_restrictions import Restriction

UNMAPPED = Restriction(
    "newuidmap cannot map subordinate IDs for this user", "check /etc/subuid and /etc/subgid"
)


class Isolation(NamedTuple):
    """How a build runs its commands, and how it keeps the owners of their files."""

    mode: Mode
    owners: OwnerKeeping


def enter_isolation(cluster: ClusterSpec | None) -> Isolation:
    """Move this process, which has one thread, into the build's namespaces. Raises ClusterError.

    `cluster` is given if its nodes will use the build's layers as they are.
    """
    if not privileges.is_root():
        if restriction := _restriction_of_real_owners(cluster):
            if not restrictions.can_trace():
                raise ClusterError(f"cannot build without ptrace, because {restriction}")
            return Isolation(TRACED, OwnerKeeping(traced_because=restriction))
        _enter_user_namespace()
    namespaces.unshare(namespaces.MOUNT)  # so even a killed build leaves no mounts
    mounting.change("/", mounting.MS.REC | mounting.MS.SLAVE)
    return Isolation(ROOT if is_machine_root() else USER, REAL_OWNERS)


def _restriction_of_real_owners(cluster: ClusterSpec | None) -> Restriction | None:
    """Return why this user cannot build in a user namespace with subordinate IDs, if so."""
    if restriction := restrictions.restriction(network=False):
        return restriction
    if restriction := host_isolation.user_id_restriction(cluster):
        return restriction
    # A process cannot leave a user namespace, so `succeeds` tries it in a forked child.
    if not namespaces.succeeds(_enter_user_namespace):
        return UNMAPPED
    return None


def _enter_user_namespace() -> None:
    user_namespace.enter_new()
    if not user_namespace.has_subordinate_ids():
        raise OSError(UNMAPPED.cause)
