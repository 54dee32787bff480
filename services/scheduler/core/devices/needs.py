"""A pod's device needs: allocated claims, unallocated claims and extended resources."""

from collections.abc import Mapping
from dataclasses import field

from pybernetes.api.core_v1 import Pod
from pybernetes.api.resource_v1 import DeviceClass, ResourceClaim
from pybernetes.primitives.dataclass import dataclass

from ..framework import NodeInfo
from .allocate import SearchBudget
from .extended import claim_for
from .requests import PendingClaim, resolve_claim


@dataclass(frozen=True, slots=True)
class Needs:
    """A pod's device needs, computed once per scheduling cycle."""

    pod: Pod
    allocated: tuple[ResourceClaim, ...] = ()
    pending: tuple[PendingClaim, ...] = ()
    extended: Mapping[str, DeviceClass] = field(default_factory=dict)
    """The DeviceClass for each extended resource of the pod, such as `example.com/gpu`.

    On a node that does not advertise the resource, devices of that class are allocated instead.
    """
    budget: SearchBudget = field(default_factory=SearchBudget)
    """How much more the search for this pod's devices may backtrack."""
    _claims: dict[tuple[str, ...], PendingClaim] = field(default_factory=dict)
    """A cache of the claims for extended resources, by the resources that a node lacks."""

    def claims_to_allocate_on(self, node: NodeInfo) -> tuple[PendingClaim, ...]:
        """Return the ResourceClaims that must be allocated on a node.

        The extended resources that the node does not advertise become one more claim.

        Kubernetes: `filterExtendedResources`.
        """
        lacking = tuple(name for name in self.extended if not node.allocatable.get(name))
        if not lacking:
            return self.pending
        if lacking not in self._claims:
            extended = claim_for(self.pod, {name: self.extended[name] for name in lacking})
            classes = {
                device_class.metadata.name: device_class for device_class in self.extended.values()
            }
            resolved = resolve_claim(extended.claim, classes)
            assert isinstance(resolved, PendingClaim)
            self._claims[lacking] = PendingClaim(
                resolved.claim, resolved.requests, extended.mappings
            )
        return *self.pending, self._claims[lacking]
