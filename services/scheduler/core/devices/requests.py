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
from pybernetes.machinery.dataclass import dataclass

ALL = "All"

Selectors = tuple[tuple[str, ...], tuple[str, ...]]
"""Expressions of a class, and of a request."""


@dataclass(frozen=True, slots=True)
class ClassRequest:
    """Devices of one class: a request, or one of its alternatives."""

    name: str
    """`gpu`, or `gpu/large`."""
    of: DeviceClass
    selectors: Selectors
    count: int | None
    """None: all that there are."""
    tolerations: tuple[DeviceToleration, ...] = ()
    capacity: Mapping[str, str] | None = None
    is_admin: bool = False
    """Whether it is to watch over devices, which others may have."""

    def is_among(self, names: tuple[str, ...]) -> bool:
        """Whether one of the names means this; none mean everything."""
        return not names or self.name in names or self.name.partition("/")[0] in names


@dataclass(frozen=True, slots=True)
class PendingClaim:
    """A claim that has no devices yet."""

    claim: ResourceClaim
    requests: tuple[tuple[ClassRequest, ...], ...]
    """Each with its alternatives, the best first."""
    mappings: tuple[ContainerExtendedResourceRequest, ...] = ()
    """If the claim is still to be made, for extended resources: which request is for whom."""

    @property
    def constraints(self) -> tuple[DeviceConstraint, ...]:
        """What must hold for the devices together."""
        return self.claim.spec.devices.constraints

    @property
    def key(self) -> str:
        """Namespace/name."""
        return f"{self.claim.metadata.namespace}/{self.claim.metadata.name}"


def asked(claim: ResourceClaim, classes: Mapping[str, DeviceClass]) -> PendingClaim | str:
    """Return what a claim asks for, or which class it needs that is not there."""
    requests = []
    for request in claim.spec.devices.requests:
        wanted = []
        for name, each in _alternatives(request.name, request.exactly, request.first_available):
            found = classes.get(each.device_class_name)
            if found is None:
                return f"request {name}: device class {each.device_class_name} does not exist"
            wanted.append(_wanted(name, each, found))
        requests.append(tuple(wanted))
    return PendingClaim(claim, tuple(requests))


def _alternatives(
    name: str, exactly: ExactDeviceRequest | None, others: tuple[DeviceSubRequest, ...]
) -> Iterator[tuple[str, ExactDeviceRequest | DeviceSubRequest]]:
    if exactly is not None:
        yield name, exactly
    for each in others:
        yield f"{name}/{each.name}", each


def _wanted(
    name: str, found: ExactDeviceRequest | DeviceSubRequest, of: DeviceClass
) -> ClassRequest:
    return ClassRequest(
        name,
        of,
        (_expressions(of.spec.selectors), _expressions(found.selectors)),
        None if found.allocation_mode == ALL else found.count,
        found.tolerations,
        found.capacity.requests if found.capacity is not None else None,
        isinstance(found, ExactDeviceRequest) and bool(found.admin_access),
    )


def _expressions(selectors: tuple[DeviceSelector, ...]) -> tuple[str, ...]:
    return tuple(each.cel.expression for each in selectors if each.cel is not None)
