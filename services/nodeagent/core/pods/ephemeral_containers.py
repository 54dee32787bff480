"""Ephemeral containers: added to a running pod for debugging, and never restarted. Pure.

Source: kubelet, pkg/kubelet/kuberuntime (computePodActions), and KEP-277.
"""

from collections.abc import Iterator

import msgspec

from pybernetes.api.core_v1 import Container, EphemeralContainer, Pod


def as_container(container: EphemeralContainer) -> Container:
    """Convert an ephemeral container to a Container, dropping `targetContainerName`."""
    return msgspec.convert(msgspec.to_builtins(container), Container)


def ephemeral_containers(pod: Pod) -> Iterator[Container]:
    """Yield the pod's ephemeral containers."""
    for container in pod.spec.ephemeral_containers:
        yield as_container(container)


def all_containers(pod: Pod) -> Iterator[Container]:
    """Yield a pod's init, regular and ephemeral containers."""
    yield from pod.spec.init_containers
    yield from pod.spec.containers
    yield from ephemeral_containers(pod)


def container_named(pod: Pod, name: str) -> Container:
    """Return the pod's container with this name, which must exist and may be ephemeral."""
    return next(container for container in all_containers(pod) if container.name == name)


def target_of(pod: Pod, name: str) -> str:
    """Return an ephemeral container's `targetContainerName`, or ""."""
    for container in pod.spec.ephemeral_containers:
        if container.name == name:
            return container.target_container_name
    return ""
