"""Device binding conditions: whether drivers have reported allocated devices as ready."""

from pybernetes.api.resource_v1 import AllocatedDeviceStatus, ResourceClaim


def readiness(claim: ResourceClaim) -> str | None:
    """Return "" if a ResourceClaim's devices are ready, the failure, or None while pending."""
    allocation = claim.status.allocation
    statuses = {(each.driver, each.pool, each.device): each for each in claim.status.devices}
    is_ready = True
    for result in allocation.devices.results if allocation is not None else ():
        if not result.binding_conditions:
            continue
        status = statuses.get((result.driver, result.pool, result.device), AllocatedDeviceStatus())
        true_conditions = {each.type: each for each in status.conditions if each.status == "True"}
        for name in result.binding_failure_conditions:
            if (failure := true_conditions.get(name)) is not None:
                detail = f'reason={failure.reason}, message="{failure.message}"'
                return f"device binding failed: claim={claim.metadata.name}, {detail}"
        is_ready = is_ready and all(name in true_conditions for name in result.binding_conditions)
    return "" if is_ready else None
