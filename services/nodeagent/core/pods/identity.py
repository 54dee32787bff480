"""The user and groups of a container, and the ownership of its volumes' files. Pure.

Source: Kubernetes, pkg/securitycontext/util.go, pkg/volume/util/util.go (FsUserFrom).
"""

from collections.abc import Sequence

from pybernetes.api.core_v1 import Container, Pod
from pybernetes.primitives.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class Identity:
    """The user and groups that a container runs as; None uses the image's."""

    user: int | None = None
    group: int | None = None
    groups: Sequence[int] = ()
    """Supplemental groups."""


def identity_of(pod: Pod, container: Container) -> Identity:
    """Return a container's identity; its securityContext overrides the pod's."""
    container_context = container.security_context
    pod_context = pod.spec.security_context
    contexts = [context for context in (container_context, pod_context) if context is not None]
    users = (context.run_as_user for context in contexts if context.run_as_user is not None)
    groups = (context.run_as_group for context in contexts if context.run_as_group is not None)
    supplemental = () if pod_context is None else pod_context.supplemental_groups
    volume_group = fs_group(pod)
    if volume_group is not None:
        supplemental = (*supplemental, volume_group)
    return Identity(user=next(users, None), group=next(groups, None), groups=supplemental)


def has_strict_groups(pod: Pod) -> bool:
    """Return whether the pod has `supplementalGroupsPolicy: Strict`."""
    context = pod.spec.security_context
    return context is not None and context.supplemental_groups_policy == "Strict"


def fs_group(pod: Pod) -> int | None:
    """Return the pod's fsGroup, which owns the files of its volumes."""
    return pod.spec.security_context.fs_group if pod.spec.security_context else None


def fs_group_policy(pod: Pod) -> str:
    """Return the pod's fsGroupChangePolicy: Always or OnRootMismatch."""
    context = pod.spec.security_context
    policy = context.fs_group_change_policy if context else None
    return policy or "Always"


def fs_user(pod: Pod) -> int | None:
    """Return the runAsUser of the pod's containers if they all have the same one."""
    users = {
        identity_of(pod, container).user
        for container in (*pod.spec.init_containers, *pod.spec.containers)
    }
    return users.pop() if len(users) == 1 else None
