"""The device requests of ResourceClaims, in the allocator's form."""

from collections.abc import Iterator, Mapping

from pybernetes.api.core_v1 import ContainerExtendedResourceRequest
from pybernetes.api.resource_v1 import (
    DeviceClass,
    DeviceConstraint,
    DeviceSelector,
    DeviceSubRequest,
    DeviceToleration,
    ExactDeviceRequest,
    ResourceClaim,
)
from pybernetes.primitives.dataclass import dataclass

ALL = "All"

Selectors = tuple[tuple[str, ...], tuple[str, ...]]
"""The CEL expressions of the DeviceClass, and those of the request."""


@dataclass(frozen=True, slots=True)
class ClassRequest:
    """A request or firstAvailable subrequest for devices of one DeviceClass."""

    name: str
    """The request name, such as `gpu`, or `gpu/large` for a subrequest."""
    device_class: DeviceClass
    selectors: Selectors
    count: int | None
    """The number of devices requested; None for allocationMode All."""
    tolerations: tuple[DeviceToleration, ...] = ()
    capacity: Mapping[str, str] | None = None
    has_admin_access: bool = False
    """Whether the request has adminAccess, with which it may also get devices that are in use."""

    def is_among(self, names: tuple[str, ...]) -> bool:
        """Whether `names` includes this request or its parent; empty `names` include all."""
        return not names or self.name in names or self.name.partition("/")[0] in names


@dataclass(frozen=True, slots=True)
class PendingClaim:
    """An unallocated ResourceClaim."""

    claim: ResourceClaim
    requests: tuple[tuple[ClassRequest, ...], ...]
    """Each request's alternatives, best first: one for `exactly`, several for `firstAvailable`."""
    mappings: tuple[ContainerExtendedResourceRequest, ...] = ()
    """Which request serves which container's resource, in an extended claim not yet created."""

    @property
    def constraints(self) -> tuple[DeviceConstraint, ...]:
        return self.claim.spec.devices.constraints

    @property
    def key(self) -> str:
        """The ResourceClaim's namespace/name."""
        return f"{self.claim.metadata.namespace}/{self.claim.metadata.name}"


def resolve_claim(claim: ResourceClaim, classes: Mapping[str, DeviceClass]) -> PendingClaim | str:
    """Resolve a ResourceClaim's requests; return an error if a DeviceClass is missing."""
    requests = []
    for request in claim.spec.devices.requests:
        alternatives = []
        for name, alternative in _alternatives(
            request.name, request.exactly, request.first_available
        ):
            device_class = classes.get(alternative.device_class_name)
            if device_class is None:
                return (
                    f"request {name}: device class {alternative.device_class_name} does not exist"
                )
            alternatives.append(_class_request(name, alternative, device_class))
        requests.append(tuple(alternatives))
    return PendingClaim(claim, tuple(requests))


def _alternatives(
    name: str, exactly: ExactDeviceRequest | None, subrequests: tuple[DeviceSubRequest, ...]
) -> Iterator[tuple[str, ExactDeviceRequest | DeviceSubRequest]]:
    if exactly is not None:
        yield name, exactly
    for subrequest in subrequests:
        yield f"{name}/{subrequest.name}", subrequest


def _class_request(
    name: str, request: ExactDeviceRequest | DeviceSubRequest, device_class: DeviceClass
) -> ClassRequest:
    return ClassRequest(
        name=name,
        device_class=device_class,
        selectors=(expressions(device_class.spec.selectors), expressions(request.selectors)),
        count=None if request.allocation_mode == ALL else request.count,
        tolerations=request.tolerations,
        capacity=request.capacity.requests if request.capacity is not None else None,
        has_admin_access=isinstance(request, ExactDeviceRequest) and bool(request.admin_access),
    )


def expressions(selectors: tuple[DeviceSelector, ...]) -> tuple[str, ...]:
    """Return the selectors' CEL expressions."""
    return tuple(selector.cel.expression for selector in selectors if selector.cel is not None)
