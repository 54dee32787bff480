"""All controllers, by their Kubernetes names without the suffix `-controller`."""

from .autoscaling.catalogue import LOOPS as AUTOSCALING
from .batch.catalogue import LOOPS as BATCH
from .certificates.catalogue import LOOPS as CERTIFICATES
from .devices.catalogue import LOOPS as DEVICES
from .garbage import GarbageCollector
from .namespaces.catalogue import LOOPS as NAMESPACES
from .networking.catalogue import LOOPS as NETWORKING
from .nodes.catalogue import LOOPS as NODES
from .parts import ControllerFactories
from .policy.catalogue import LOOPS as POLICY
from .storage.catalogue import LOOPS as STORAGE
from .workloads.catalogue import LOOPS as WORKLOADS

LOOPS: ControllerFactories = {
    **WORKLOADS,
    **BATCH,
    **NETWORKING,
    **NAMESPACES,
    **NODES,
    **STORAGE,
    **DEVICES,
    **AUTOSCALING,
    **POLICY,
    **CERTIFICATES,
    "garbage-collector": lambda context, _: GarbageCollector(context),
}

NEEDS = {
    "resourceclaim": ("resource.k8s.io", "resourceclaims"),
    "device-taint-eviction": ("resource.k8s.io", "resourceclaims"),
    "service-cidr": ("networking.k8s.io", "servicecidrs"),
    "volumeattributesclass-protection": ("storage.k8s.io", "volumeattributesclasses"),
}
"""The controllers that stay off in a release without this resource."""
