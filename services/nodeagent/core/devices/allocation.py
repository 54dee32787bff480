"""Chooses the devices of device plugins for a pod's containers. Pure.

Source: kubelet, pkg/kubelet/cm/devicemanager/manager.go.
"""

import re
from collections.abc import Collection, Container, Iterable, Iterator, Mapping
from typing import Final

from pybernetes.api.core_v1 import Pod, ResourceHealth, ResourceStatus
from pybernetes.machinery import quantity
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules.pod_resources import is_sidecar

HEALTHY = "Healthy"
UNHEALTHY = "Unhealthy"
CDI_ANNOTATION: Final = "cdi.k8s.io/"
_DOMAIN: Final = re.compile(r"[a-z0-9]([-a-z0-9.]{0,242}[a-z0-9])?")
_NAME: Final = re.compile(r"[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?")


@dataclass(frozen=True, slots=True)
class Request:
    """How many devices of one resource a container needs."""

    container: str
    resource: str
    count: int
    is_temporary: bool = False
    """True for an init container: later containers can use the same devices."""


@dataclass(frozen=True, slots=True)
class Allocation:
    """The devices of one resource that a container has."""

    container: str
    resource: str
    ids: tuple[str, ...]
    response: bytes = b""
    """The plugin's ContainerAllocateResponse."""
    needs_pre_start: bool = False


def requests(pod: Pod, plugin_resources: Container[str]) -> Iterator[Request]:
    """Yield a pod's requests for these resources, in start order, unless DRA provides them."""
    claim_status = pod.status.extended_resource_claim_status
    mappings = claim_status.request_mappings if claim_status else ()
    provided_by_dra = {(mapping.container_name, mapping.resource_name) for mapping in mappings}
    for container in (*pod.spec.init_containers, *pod.spec.containers):
        for name, amount in sorted(container.resources.limits.items()):
            if name not in plugin_resources or (container.name, name) in provided_by_dra:
                continue
            if count := int(quantity.parse(amount)):
                is_init = container in pod.spec.init_containers and not is_sidecar(container)
                yield Request(container.name, name, count, is_temporary=is_init)


def shortage(needed: Iterable[Request], free: Mapping[str, Collection[str]]) -> str:
    """Return why the free, healthy devices are too few for a pod; empty if they are enough."""
    taken: dict[str, int] = {}
    for request in needed:
        available = len(free[request.resource]) - taken.get(request.resource, 0)
        if request.count > available:
            numbers = f"Requested: {request.count}, Available: {available}"
            return f"requested number of devices unavailable for {request.resource}. {numbers}"
        if not request.is_temporary:
            taken[request.resource] = taken.get(request.resource, 0) + request.count
    return ""


def choose(
    count: int, reusable: Iterable[str], preferred: Iterable[str], free: Collection[str]
) -> tuple[str, ...]:
    """Choose `count` devices for a container.

    The `reusable` ones of the pod's init containers come first, then free ones that the plugin
    prefers, then any free ones.
    """
    ranked = (*sorted(reusable), *(device for device in preferred if device in free), *sorted(free))
    return tuple(dict.fromkeys(ranked))[:count]


def health(allocation: Allocation, healthy: Container[str]) -> ResourceStatus:
    """Return the entry of a container's `allocatedResourcesStatus`."""
    resources = (
        ResourceHealth(resource_id=device, health=HEALTHY if device in healthy else UNHEALTHY)
        for device in sorted(allocation.ids)
    )
    return ResourceStatus(name=allocation.resource, resources=tuple(resources))


def cdi_names(annotations: Mapping[str, str]) -> Iterator[str]:
    """Yield the CDI devices that a plugin requests by annotation."""
    for key, value in sorted(annotations.items()):
        if key.startswith(CDI_ANNOTATION):
            yield from value.split(",")


def registration_error(version: str, resource: str, endpoint: str) -> str:
    """Return why a plugin cannot register; empty if it can."""
    if version != "v1beta1":
        text = f'requested API version "{version}" is not supported by kubelet.'
        return f'{text} Supported version is ["v1beta1"]'
    domain, _, name = resource.partition("/")
    is_native = domain.endswith("kubernetes.io") or domain.startswith("requests.")
    if is_native or not (_DOMAIN.fullmatch(domain) and _NAME.fullmatch(name)):
        return f'the ResourceName "{resource}" is invalid'
    if not endpoint or ".." in endpoint.split("/"):
        return f'the Endpoint "{endpoint}" must be a socket in the directory of kubelet.sock'
    return ""
