"""Selects the devices that a container gets from its pod's ResourceClaims.

Source: kubelet, pkg/kubelet/cm/dra/manager.go (GetResources).
"""

from collections.abc import Iterator

from pybernetes.api.core_v1 import Container, Pod
from pybernetes.rules import device_claims


def requests(pod: Pod, container: Container) -> Iterator[tuple[str, str]]:
    """Yield (ResourceClaim name, request) for a container's devices; "" means all requests."""
    entries = {claim.name: claim for claim in pod.spec.resource_claims}
    references = container.resources.claims if container.resources else ()
    for reference in references:
        entry = entries.get(reference.name)
        if entry is not None and (name := device_claims.claim_name(pod, entry)):
            yield name, reference.request
    # Extended resources, such as `example.com/gpu`, may be served by one more, generated claim.
    if (extended := pod.status.extended_resource_claim_status) is not None:
        for mapping in extended.request_mappings:
            if mapping.container_name == container.name:
                yield extended.resource_claim_name, mapping.request_name
