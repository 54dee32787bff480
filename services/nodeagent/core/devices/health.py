"""Computes the health of a container's Dynamic Resource Allocation devices, for its status.

Source: kubelet, pkg/kubelet/cm/dra/manager.go (UpdateAllocatedResourcesStatus).
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from pybernetes.api.core_v1 import Pod, ResourceHealth, ResourceStatus
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import device_claims

DeviceKey = tuple[str, str, str]
"""A device's identity: driver, pool and device name."""
Health = tuple[str, str]
"""Healthy, Unhealthy or Unknown, and a message."""
UNKNOWN: Final[Health] = ("Unknown", "")


@dataclass(frozen=True, slots=True)
class PreparedDevice:
    """A device of a prepared ResourceClaim."""

    key: DeviceKey
    requests: tuple[str, ...] = ()
    """The requests that the device serves; empty if it applies to all requests."""
    cdi_name: str = ""
    """The device's Container Device Interface name, such as `example.com/gpu=0`, if it has one."""


def statuses(
    pod: Pod,
    claims: Mapping[str, Sequence[PreparedDevice]],
    health_by_device: Mapping[DeviceKey, Health],
) -> Iterator[tuple[str, ResourceStatus]]:
    """Yield each entry of `allocatedResourcesStatus`, with the name of its container.

    `claims` maps the name of a ResourceClaim to its devices.
    """
    # Maps the pod's own name for a claim to the name of the ResourceClaim, if that exists.
    names = {claim.name: device_claims.claim_name(pod, claim) for claim in pod.spec.resource_claims}
    for container in pod.spec.containers:
        for reference in container.resources.claims:
            by_id: dict[str, ResourceHealth] = {}
            claim_name = names.get(reference.name) or ""
            for device in claims.get(claim_name, ()):
                request = reference.request
                if request and device.requests and request not in device.requests:
                    continue  # the device serves another request of this ResourceClaim
                id = device.cdi_name or "/".join(device.key)
                health, message = health_by_device.get(device.key, UNKNOWN)
                entry = ResourceHealth(resource_id=id, health=health, message=message or None)
                by_id.setdefault(id, entry)
            if by_id:
                name = f"claim:{reference.name}/{reference.request}".rstrip("/")
                yield container.name, ResourceStatus(name=name, resources=tuple(by_id.values()))
