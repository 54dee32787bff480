"""The user and groups of a container, and the ownership of its volumes' files. Pure.

Source: Kubernetes, pkg/securitycontext/util.go, pkg/volume/util/util.go (FsUserFrom).
"""

from collections.abc import Sequence

from pybernetes.api.core_v1 import Container, Pod
from pybernetes.machinery.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class Identity:
    """User and groups of a container's programs; None: its image's."""

    user: int | None = None
    group: int | None = None
    groups: Sequence[int] = ()
    """Further ones."""


def identity_of(pod: Pod, container: Container) -> Identity:
    """Return who a container is: what it says itself goes before what its pod says."""
    own, common = container.security_context, pod.spec.security_context
    given = [each for each in (own, common) if each is not None]
    groups = () if common is None else common.supplemental_groups
    return Identity(
        user=next((each.run_as_user for each in given if each.run_as_user is not None), None),
        group=next((each.run_as_group for each in given if each.run_as_group is not None), None),
        groups=groups if (shared := fs_group(pod)) is None else (*groups, shared),
    )


def is_strict(pod: Pod) -> bool:
    """Say whether a pod's programs are in no group that only their image puts them into."""
    context = pod.spec.security_context
    return context is not None and context.supplemental_groups_policy == "Strict"


def fs_group(pod: Pod) -> int | None:
    """Return the group to which the files of a pod's volumes belong."""
    return pod.spec.security_context.fs_group if pod.spec.security_context else None


def fs_group_policy(pod: Pod) -> str:
    """Return when that group is given all files of a volume: Always, or OnRootMismatch."""
    context = pod.spec.security_context
    return (context.fs_group_change_policy if context else None) or "Always"


def fs_user(pod: Pod) -> int | None:
    """Return the one user that all containers of a pod are, if they say so."""
    users = {
        identity_of(pod, each).user for each in (*pod.spec.init_containers, *pod.spec.containers)
    }
    return users.pop() if len(users) == 1 else None
