"""Device binding conditions: whether drivers have reported allocated devices as ready."""

from pybernetes.api.resource_v1 import AllocatedDeviceStatus, ResourceClaim


def readiness(claim: ResourceClaim) -> str | None:
    """Return "" if a ResourceClaim's devices are ready, the failure, or None while pending."""
    given = claim.status.allocation
    told = {(each.driver, each.pool, each.device): each for each in claim.status.devices}
    is_ready = True
    for result in given.devices.results if given is not None else ():
        if not result.binding_conditions:
            continue
        status = told.get((result.driver, result.pool, result.device), AllocatedDeviceStatus())
        true = {each.type: each for each in status.conditions if each.status == "True"}
        for name in result.binding_failure_conditions:
            if (failure := true.get(name)) is not None:
                why = f'reason={failure.reason}, message="{failure.message}"'
                return f"device binding failed: claim={claim.metadata.name}, {why}"
        is_ready = is_ready and all(name in true for name in result.binding_conditions)
    return "" if is_ready else None
