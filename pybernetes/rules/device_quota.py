"""The ResourceQuota usage of DRA ResourceClaims under the names of extended resources.

A DeviceClass with an `extendedResourceName` makes its devices count as requests of that resource,
however they are claimed. Source: Kubernetes pkg/quota/v1/evaluator/core/resource_claims.go.
"""

from collections.abc import Mapping

from pybernetes.machinery import quantity

from .quota import BY_DEVICE_CLASS, IMPLICIT, Amounts


def with_extended(claim: Amounts, resource_names: Mapping[str, str], pod: Amounts) -> Amounts:
    """Return a claim's usage, with its devices also counted as extended resources.

    `resource_names` has the `extendedResourceName` by DeviceClass. `pod` is the usage of the pod
    that the scheduler created the claim for, which is not counted a second time.
    """
    usage = dict(claim)
    for name, count in claim.items():
        if not name.endswith(BY_DEVICE_CLASS):
            continue
        device_class = name.removesuffix(BY_DEVICE_CLASS)
        extended_name = resource_names.get(device_class)
        if not extended_name:
            continue
        for request in (f"requests.{extended_name}", f"requests.{IMPLICIT}{device_class}"):
            uncounted = int(count) - quantity.value(pod.get(request, "0"))
            if uncounted > 0:
                usage[request] = str(uncounted + int(usage.get(request, "0")))
    return usage
