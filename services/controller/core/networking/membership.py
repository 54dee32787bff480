"""The backend pods of a Service, with their addresses and ports.

Source: Kubernetes pkg/controller/endpoint, staging/src/k8s.io/endpointslice (utils.go).
"""

from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import NamedTuple

from pybernetes.api.core_v1 import (
    Container,
    EndpointSubset,
    ObjectReference,
    Pod,
    Service,
    ServicePort,
)
from pybernetes.machinery import timestamps, well_known

from .. import pods


class Port(NamedTuple):
    """A Service port, resolved to one pod's port number."""

    name: str
    protocol: str
    number: int
    app_protocol: str = ""


Ports = tuple[Port, ...]


def has_managed_endpoints(service: Service) -> bool:
    """Whether the Service gets managed endpoints: it has a selector and is not ExternalName."""
    return bool(service.spec.selector) and service.spec.type != "ExternalName"


def is_headless(service: Service) -> bool:
    return service.spec.cluster_ip == "None"


def members(service: Service, candidates: Iterable[Pod]) -> list[Pod]:
    """Return the selected, non-terminal pods that have an IP, sorted by name.

    Kubernetes: `ShouldPodBeInEndpoints`.
    """
    selector = service.spec.selector.items()
    selected = [
        pod
        for pod in candidates
        if selector <= pod.metadata.labels.items()
        and pod.status.pod_ip
        and not pods.is_terminal(pod)
    ]
    return sorted(selected, key=lambda pod: pod.metadata.name)


def ports_of(service: Service, pod: Pod) -> Ports:
    """Resolve the Service's target ports for a pod; omit named ports that the pod lacks.

    Kubernetes: `getEndpointPorts`.
    """
    ports = []
    for port in service.spec.ports:
        number = _target_port_number(port, pod)
        if number is not None:
            protocol = port.protocol or "TCP"
            ports.append(Port(port.name, protocol, number, port.app_protocol or ""))
    return tuple(sorted(ports))


def ports_of_subset(subset: EndpointSubset) -> Ports:
    return tuple(
        Port(port.name, port.protocol or "TCP", port.port, port.app_protocol or "")
        for port in subset.ports
    )


def pod_reference(pod: Pod) -> ObjectReference:
    """Return the targetRef of a pod's endpoint."""
    meta = pod.metadata
    return ObjectReference(kind="Pod", namespace=meta.namespace, name=meta.name, uid=meta.uid)


def endpoint_labels(service: Service, managed: Mapping[str, str]) -> dict[str, str]:
    """Return the labels for a Service's Endpoints or EndpointSlices.

    These are the Service's labels plus the controller's own, `managed`. The headless label is
    present only if the Service is headless.
    """
    labels = {
        key: value for key, value in service.metadata.labels.items() if key != well_known.HEADLESS
    }
    labels.update(managed)
    if is_headless(service):
        labels[well_known.HEADLESS] = ""
    return labels


def families(service: Service) -> tuple[str, ...]:
    """Return the address families of the Service: `IPv4`, `IPv6`.

    Kubernetes: `getAddressTypesForService`.
    """
    return service.spec.ip_families or ("IPv4",)


def address(pod: Pod, family: str) -> str | None:
    """Return the pod's address of that family, or None. `podIP` counts only without `podIPs`."""
    for pod_ip in pod.status.pod_ips:
        if _is_of_family(pod_ip.ip, family):
            return pod_ip.ip
    ip = pod.status.pod_ip
    return ip if not pod.status.pod_ips and _is_of_family(ip, family) else None


def _is_of_family(ip: str, family: str) -> bool:
    is_ipv6 = ":" in ip
    return is_ipv6 if family == "IPv6" else not is_ipv6


def hostname(service: Service, pod: Pod) -> str:
    """Return the name that the pod has within the Service's domain, if any.

    Kubernetes: `ShouldSetHostname`.
    """
    return pod.spec.hostname if pod.spec.subdomain == service.metadata.name else ""


def transition_times(service: Service, candidates: Iterable[Pod]) -> dict[str, datetime]:
    """Return when each pod's readiness last changed, by UID.

    A time before the Service's creation is replaced by the time of that creation.
    """
    created = service.metadata.creation_timestamp
    ready_times = ((pod.metadata.uid, pods.ready_transition_time(pod)) for pod in candidates)
    return {uid: max(time, created or time) for uid, time in ready_times if time is not None}


def trigger_time(
    old: Mapping[str, object], new: Mapping[str, object], transitions: Mapping[str, datetime]
) -> str | None:
    """Return the last-change-trigger-time annotation; None if no pod's readiness changed.

    `old` and `new` hold each pod's readiness by uid, and `transitions` comes from
    `transition_times`. The result is the earliest transition among the pods whose readiness
    differs.

    Kubernetes: `ComputeEndpointLastChangeTriggerTime`.
    """
    changed = [transitions[uid] for uid in new if uid in transitions and old.get(uid) != new[uid]]
    return timestamps.format(min(changed)) if changed else None


def _target_port_number(port: ServicePort, pod: Pod) -> int | None:
    """Resolve a targetPort; None if it names a port that the pod lacks. Kubernetes: `FindPort`."""
    target = port.target_port
    if isinstance(target, int) and target > 0:
        return target
    if not isinstance(target, str) or not target:
        return port.port  # the default for an unset targetPort
    containers = (*pod.spec.containers, *_sidecars(pod))
    protocol = port.protocol or "TCP"
    for container in containers:
        for container_port in container.ports:
            if container_port.name == target and (container_port.protocol or "TCP") == protocol:
                return container_port.container_port
    return None


def _sidecars(pod: Pod) -> Iterable[Container]:
    return (
        container for container in pod.spec.init_containers if container.restart_policy == "Always"
    )


def has_same_endpoint(old: Pod, new: Pod) -> bool:
    """Whether a pod update leaves its endpoint unchanged.

    Kubernetes: `podEndpointsChanged`, negated.
    """
    return (
        old.metadata.labels == new.metadata.labels
        and old.status.pod_ip == new.status.pod_ip
        and old.status.pod_ips == new.status.pod_ips
        and old.status.phase == new.status.phase
        and old.spec.node_name == new.spec.node_name
        and pods.is_ready(old) == pods.is_ready(new)
        and (old.metadata.deletion_timestamp is None) == (new.metadata.deletion_timestamp is None)
    )
