"""Extended resources that a DeviceClass provides, on nodes that do not advertise them.

A pod that requests `example.com/gpu` then gets one ResourceClaim for all such requests of its
containers.

Source: kube-scheduler plugins/dynamicresources/extendeddynamicresources.go.
"""

from collections.abc import Iterator, Mapping

from pybernetes.api.core_v1 import Container, ContainerExtendedResourceRequest, Pod
from pybernetes.api.meta_v1 import ObjectMeta, OwnerReference
from pybernetes.api.resource_v1 import (
    DeviceClaim,
    DeviceClass,
    DeviceRequest,
    ExactDeviceRequest,
    ResourceClaim,
    ResourceClaimSpec,
)
from pybernetes.machinery import quantity
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import device_claims
from pybernetes.rules.pod_resources import Amounts

IMPLICIT_PREFIX = "deviceclass.resource.kubernetes.io/"
"""The prefix of a DeviceClass's implicit extended resource name."""

RequestMapping = ContainerExtendedResourceRequest
"""Says which request of the ResourceClaim serves one container's extended resource."""


class ExtendedResources:
    """Maps extended resource names to DeviceClasses."""

    def __init__(self) -> None:
        self._classes: dict[str, dict[str, DeviceClass]] = {}  # by resource, then name

    def set(self, old: DeviceClass | None, new: DeviceClass | None) -> None:
        """Apply a watch event for a DeviceClass."""
        if old is not None:
            for name in _resource_names(old):
                del self._classes[name][old.metadata.name]
                if not self._classes[name]:
                    del self._classes[name]
        if new is not None:
            for name in _resource_names(new):
                self._classes.setdefault(name, {})[new.metadata.name] = new

    def __contains__(self, resource: object) -> bool:
        return resource in self._classes

    def classes_for(self, requests: Amounts) -> dict[str, DeviceClass]:
        """Return the DeviceClass for each requested resource; the newest if there are several."""
        if not self._classes:
            return {}
        names = sorted(name for name in requests if requests[name] and name in self)
        newest = {}
        for resource in names:
            by_name = self._classes[resource]
            # Among classes of equal age, the first by name wins.
            newest[resource] = max((by_name[name] for name in sorted(by_name)), key=_created_s)
        return newest


@dataclass(frozen=True, slots=True)
class ExtendedClaim:
    """The ResourceClaim for a pod's extended resources, and its container request mappings."""

    claim: ResourceClaim
    mappings: tuple[RequestMapping, ...]


def extended_claim_name(pod: Pod) -> str:
    """Return the ResourceClaim's name; it is deterministic, so that retries create only one."""
    return f"{pod.metadata.name[:200]}-extended-resources-{pod.metadata.uid[:8]}"


def claim_for(pod: Pod, classes: Mapping[str, DeviceClass]) -> ExtendedClaim:
    """Build the ResourceClaim for a pod's extended resources from their DeviceClasses.

    Kubernetes: `createRequestsAndMappings`.
    """
    requests: list[DeviceRequest] = []
    mappings: list[RequestMapping] = []
    for resource, device_class in classes.items():
        resource_requests, resource_mappings = _requests_and_mappings(
            pod, resource, device_class.metadata.name
        )
        requests += resource_requests
        mappings += resource_mappings
    requests.sort(key=lambda request: request.name)
    meta = pod.metadata
    owner = OwnerReference(
        api_version="v1", kind="Pod", name=meta.name, uid=meta.uid, controller=True
    )
    claim = ResourceClaim(
        metadata=ObjectMeta(
            name=extended_claim_name(pod),
            namespace=meta.namespace,
            uid=f"extended-{meta.uid}",
            annotations={device_claims.EXTENDED_CLAIM: "true"},
            owner_references=(owner,),
        ),
        spec=ResourceClaimSpec(devices=DeviceClaim(requests=tuple(requests))),
    )
    return ExtendedClaim(claim, tuple(mappings))


def _requests_and_mappings(
    pod: Pod, resource: str, class_name: str
) -> tuple[list[DeviceRequest], list[RequestMapping]]:
    """Return the device requests for one resource, and which containers use each.

    Every regular container and sidecar gets its own request. A plain init container has ended when
    later containers start, so it borrows their devices. One extra request, for the largest
    shortfall, serves all init containers that need more.

    Kubernetes: `createResourceRequestAndMappings`.
    """
    init_containers = pod.spec.init_containers
    long_running: dict[int, DeviceRequest] = {}  # by container index, init containers first
    mappings: list[RequestMapping] = []
    for index, container in enumerate([*init_containers, *pod.spec.containers]):
        amount = _requested_amount(container, resource)
        is_long_running = index >= len(init_containers) or container.restart_policy == "Always"
        if amount and is_long_running:
            long_running[index] = _device_request(index, container, resource, class_name, amount)
            mappings.append(_mapping(container, resource, long_running[index].name))
    extra: DeviceRequest | None = None
    needing_extra: list[Container] = []
    for index, container in enumerate(init_containers):
        shortfall = 0 if index in long_running else _requested_amount(container, resource)
        for later_index, request in long_running.items():
            if shortfall > 0 and later_index > index and request.exactly is not None:
                shortfall -= request.exactly.count
                mappings.append(_mapping(container, resource, request.name))
        if shortfall > 0:
            needing_extra.append(container)
            if extra is None or shortfall > _device_count(extra):
                extra = _device_request(index, container, resource, class_name, shortfall)
    if extra is None:
        return [*long_running.values()], mappings
    mappings += [_mapping(container, resource, extra.name) for container in needing_extra]
    return [extra, *long_running.values()], mappings


def _device_request(
    index: int, container: Container, resource: str, class_name: str, count: int
) -> DeviceRequest:
    position = sorted(container.resources.requests if container.resources else ()).index(resource)
    exactly = ExactDeviceRequest(
        device_class_name=class_name, allocation_mode="ExactCount", count=count
    )
    return DeviceRequest(name=f"container-{index}-request-{position}", exactly=exactly)


def _device_count(request: DeviceRequest) -> int:
    return request.exactly.count if request.exactly is not None else 0


def _mapping(container: Container, resource: str, request: str) -> RequestMapping:
    return RequestMapping(
        container_name=container.name, resource_name=resource, request_name=request
    )


def _requested_amount(container: Container, resource: str) -> int:
    requests = container.resources.requests if container.resources else {}
    return quantity.value(requests[resource]) if resource in requests else 0


def _resource_names(device_class: DeviceClass) -> Iterator[str]:
    yield f"{IMPLICIT_PREFIX}{device_class.metadata.name}"
    if device_class.spec.extended_resource_name:
        yield device_class.spec.extended_resource_name


def _created_s(device_class: DeviceClass) -> float:
    created = device_class.metadata.creation_timestamp
    return created.timestamp() if created is not None else 0.0
