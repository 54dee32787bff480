"""The ResourceQuota usage of DRA ResourceClaims under the names of extended resources.

A DeviceClass with an `extendedResourceName` makes its devices count as requests of that resource,
however they are claimed. Source: Kubernetes pkg/quota/v1/evaluator/core/resource_claims.go.
"""

from collections.abc import Mapping

from pybernetes.machinery import quantity

from .quota import BY_DEVICE_CLASS, IMPLICIT, Amounts


def with_extended(claim: Amounts, resource_names: Mapping[str, str], pod: Amounts) -> Amounts:
    """Return a claim's usage, with its devices also counted as extended resources.

    For a DeviceClass `gpu`, `claim` has a count under `gpu.deviceclass.resource.k8s.io/devices`.
    That count is added under two more names: the class's `extendedResourceName`, as in
    `requests.example.com/gpu`, and the implicit name that every class has,
    `requests.deviceclass.resource.kubernetes.io/gpu`.

    `resource_names` has the `extendedResourceName` by DeviceClass. If the scheduler created the
    claim for a pod's extended resource requests, `pod` is that pod's usage. It is subtracted,
    because the quota already counts it.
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
