"""Computes a pod's QoS class from its requests and limits.

Source: Kubernetes, pkg/apis/core/v1/helper/qos.
"""

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery import quantity

QOS_RESOURCES = ("cpu", "memory")


def qos_class(pod: Pod) -> str:
    """Return Guaranteed, Burstable or BestEffort.

    Kubernetes: `GetPodQOS`, `ComputePodQOS`.
    """
    if pod.status.qos_class:  # immutable, so a running pod keeps its cgroup across an upgrade
        return pod.status.qos_class
    containers = (*pod.spec.init_containers, *pod.spec.containers)
    requirements = [container.resources for container in containers]
    pod_level = pod.spec.resources
    if pod_level and (pod_level.requests or pod_level.limits):
        requirements = [pod_level]
    guaranteed = True
    any_set = False
    for resources in requirements:
        requests = resources.requests
        limits = resources.limits
        for name in QOS_RESOURCES:
            request = quantity.parse(requests[name]) if name in requests else None
            limit = quantity.parse(limits[name]) if name in limits else None
            any_set = any_set or bool(request) or bool(limit)
            guaranteed = guaranteed and bool(limit) and (request is None or request == limit)
    if not any_set:
        return "BestEffort"
    return "Guaranteed" if guaranteed else "Burstable"
