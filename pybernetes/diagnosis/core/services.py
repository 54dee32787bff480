"""The rules of `pybernetes why` for Services.

They report a Service without endpoints or an address, a wrong target port, and a port on which the
proxy cannot listen. The proxy listens on each address of a Service in user space.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Any, Final

from pybernetes.api.apps_v1 import StatefulSet
from pybernetes.api.core_v1 import Container, ContainerPort, Pod, Service, ServicePort
from pybernetes.machinery import labels, well_known
from pybernetes.machinery.conditions import is_ready
from pybernetes.machinery.host_restrictions import USE_POD_NETWORK

from . import managers, network_policies, steps
from .findings import ERROR, WARNING, Ref, Severity
from .inquiry import (
    APPLY_GRACE,
    CONTROLLER_GRACE,
    Cause,
    Inquiry,
    abbreviate,
    creation_time,
    message_of,
    waiting_cause,
)
from .selector_advice import LABELLED_KINDS, PER_POD_LABELS, advise_on_selector

PODS_SAMPLED: Final = 5
"""A target port is looked up in this many pods of a Service, and in one pod of each workload."""
_NOT_PERMITTED: Final = "Permission denied"
"""The operating system's error for listening on a port below 1024 without root."""
_PORTS_FIELD: Final = ("spec", "ports")


def check(inquiry: Inquiry, service: Service) -> Iterator[Cause]:
    """Yield the faults of a Service itself. Its pods are examined separately."""
    ref = Ref.of(service)
    spec = service.spec
    yield from _check_listeners(inquiry, service)
    yield from _check_external_ip(inquiry, service)
    if not spec.selector or spec.type == "ExternalName":
        return
    has_live_pod = next(inquiry.snapshot.pods_behind(service), None) is not None
    if not has_live_pod:
        yield from _explain_missing_pods(inquiry, service)
        return
    results = (_check_target_port(inquiry, service, port) for port in spec.ports)
    port_causes = [cause for cause in results if cause]
    if port_causes:
        yield from port_causes
    else:
        yield from network_policies.check_service(inquiry, service)
    if inquiry.wants_details and not any(map(is_ready, inquiry.snapshot.pods_behind(service))):
        yield waiting_cause(ref, f"{ref.title} has no ready pod yet.")


def _check_listeners(inquiry: Inquiry, service: Service) -> Iterator[Cause]:
    """Yield the addresses on which the proxy cannot listen.

    A rootless proxy is not permitted to listen below port 1024. That error is harmless if the
    Service has no selector (such as `kubernetes`), or if the port is still reachable through its
    node port. It is then reported only if the user asked about this Service.
    """
    ref = Ref.of(service)
    listeners = inquiry.snapshot.listeners.get(f"{ref.namespace}/{ref.name}", ())
    working_listeners = [listener for listener in listeners if not listener.error]
    reachable_ports = {listener.port_name for listener in working_listeners}
    for listener in listeners:
        if not listener.error:
            continue
        next_steps = steps.kubectl(
            "Free that port, or choose another", "edit", ref, field=_PORTS_FIELD
        )
        if listener.error == _NOT_PERMITTED:
            is_expected = not service.spec.selector or listener.port_name in reachable_ports
            if is_expected and not inquiry.wants_details:
                continue
            next_steps = steps.kubectl("Choose a port from 1024", "edit", ref, field=_PORTS_FIELD)
            next_steps += steps.on_host(
                "If the cluster has --rootless-network host, give pods their own", USE_POD_NETWORK
            )
        summary = f"The proxy cannot listen on {listener.address} for {ref.title}."
        other_addresses = abbreviate(
            other.address for other in working_listeners if other.port_name == listener.port_name
        )
        evidence = [listener.error]
        if other_addresses:
            evidence.append(f"The port is reachable at {other_addresses}.")
        yield Cause(
            reason="FailedListen",
            summary=summary,
            chain=(ref,),
            evidence=evidence,
            next_steps=next_steps,
        )


def _check_external_ip(inquiry: Inquiry, service: Service) -> Iterator[Cause]:
    """Yield why a load balancer has no address. A cluster may deliberately have none."""
    if service.spec.type != "LoadBalancer" or service.status.load_balancer.ingress:
        return
    ref = Ref.of(service)
    summary = f"{ref.title} has no external IP."
    next_steps = steps.kubectl("Check the load balancer and its free addresses", "describe", ref)
    if events := inquiry.warning_events(service, "SyncLoadBalancerFailed"):
        report_after = creation_time(service) + CONTROLLER_GRACE
        yield Cause(
            reason=events[0].reason,
            summary=summary,
            chain=(ref,),
            evidence=[message_of(events[0])],
            next_steps=next_steps,
            report_after=report_after,
        )
    elif inquiry.wants_details:
        yield waiting_cause(ref, summary, next_steps=next_steps)


def _check_scaled_to_zero(
    inquiry: Inquiry, service: Service, workloads: list[Any]
) -> Iterator[Cause]:
    """Yield a workload without replicas: a fault only if an Ingress or a route depends on it."""
    is_routed = bool(inquiry.snapshot.routes_to(service))
    if not (is_routed or inquiry.wants_details):
        return
    if all(getattr(workload.spec, "replicas", None) == 0 for workload in workloads):
        ref = Ref.of(service)
        root = min(map(Ref.of, workloads))
        summary = f"{root.title} is scaled to zero, so {ref.title} has no endpoints."
        next_steps = steps.kubectl("Scale it up", "scale", root, "--replicas=1")
        report_after = creation_time(service) + APPLY_GRACE
        yield Cause(
            reason="NoReplicas",
            summary=summary,
            chain=(ref, root),
            next_steps=next_steps,
            severity=ERROR if is_routed else WARNING,
            report_after=report_after,
        )


def workloads_of(inquiry: Inquiry, service: Service) -> list[Any]:
    """Return the outermost workloads whose pods a Service selects, even if they have none."""
    selector = service.spec.selector
    # Controllers add PER_POD_LABELS to each pod, so no pod template has them.
    template_selector = {key: value for key, value in selector.items() if key not in PER_POD_LABELS}
    namespace = service.metadata.namespace
    pod_name = selector.get(well_known.POD_NAME)
    if pod_name and not template_selector:  # it selects one pod of a StatefulSet, such as web-0
        stateful_set_name, _, _ordinal = pod_name.rpartition("-")
        owner = inquiry.snapshot.get(StatefulSet, namespace, stateful_set_name)
        return [owner] if owner else []
    workloads = inquiry.snapshot.workloads_for(namespace, template_selector)
    return [
        workload
        for workload in workloads
        if not managers.template_owners(inquiry.snapshot, Ref.of(workload))
    ]


def _explain_missing_pods(inquiry: Inquiry, service: Service) -> Iterator[Cause]:
    """Yield why no live pod matches a Service's selector."""
    ref = Ref.of(service)
    selector = service.spec.selector
    # Without the workloads, one that is scaled to zero is indistinguishable from a wrong selector.
    needed_kinds = (Pod,) if inquiry.wants_details else LABELLED_KINDS
    has_read_all = all(inquiry.snapshot.has_read(kind, ref.namespace) for kind in needed_kinds)
    if not has_read_all:
        return
    if workloads := workloads_of(inquiry, service):
        yield from _check_scaled_to_zero(inquiry, service, workloads)
        return
    finished_or_terminating = inquiry.snapshot.selected_by(ref.namespace, selector)
    if next(finished_or_terminating, None) is not None:
        if inquiry.wants_details:
            yield waiting_cause(ref, f"All pods of {ref.title} have finished or are terminating.")
        return
    evidence, next_steps = advise_on_selector(inquiry, service)
    summary = f"The selector {labels.from_map(selector)} of {ref.title} matches no pod."
    report_after = creation_time(service) + APPLY_GRACE
    yield Cause(
        reason="SelectorMatchesNothing",
        summary=summary,
        chain=(ref,),
        evidence=evidence,
        next_steps=next_steps,
        report_after=report_after,
    )


def _check_target_port(inquiry: Inquiry, service: Service, port: ServicePort) -> Cause | None:
    """Return the cause if the pods of a Service do not seem to listen on a port's targetPort.

    There are three cases, in this order:

    1. The targetPort is a name that no pod declares.
    2. It is a number that no pod declares, while a declared port is unused.
    3. The proxy cannot connect to any of the pods.
    """
    if service.spec.cluster_ip == "None":  # clients connect to the pods themselves
        return None
    ref = Ref.of(service)
    target = port.target_port or port.port
    all_pods_refuse = _do_all_pods_refuse(inquiry, ref, port)
    pod = next(inquiry.snapshot.pods_behind(service))
    declared = [pod_port for pod_port in _declared_ports(pod) if pod_port.protocol == port.protocol]
    pod_serves_it = _serves_target_port(pod, port)
    seems_mistyped = not pod_serves_it and _leaves_port_unused(inquiry, pod, declared)
    if not (seems_mistyped or all_pods_refuse or isinstance(target, str)):
        return None
    some_pod_serves_it = any(
        _serves_target_port(sample, port) for sample in _sample_pods(inquiry, service)
    )
    if some_pod_serves_it and not all_pods_refuse:
        return None
    evidence = [_describe_ports(declared, port.protocol)]
    report_after = creation_time(service) + APPLY_GRACE
    advice = "Set targetPort to the port that the pods listen on"
    next_steps = steps.kubectl(advice, "edit", ref, field=_PORTS_FIELD)
    if isinstance(target, str) and not some_pod_serves_it:
        summary = f'{ref.title} has targetPort "{target}", but its pods have no port of that name.'
        return Cause(
            reason="WrongTargetPort",
            summary=summary,
            chain=(ref,),
            evidence=evidence,
            next_steps=next_steps,
            report_after=report_after,
        )
    severity: Severity = WARNING
    if all_pods_refuse:
        severity = ERROR
        evidence.append("The proxy's last connection to each of the pods failed.")
    if seems_mistyped and not some_pod_serves_it:
        summary = f"{ref.title} has targetPort {target}, which its pods do not declare."
        return Cause(
            reason="WrongTargetPort",
            summary=summary,
            chain=(ref,),
            evidence=evidence,
            next_steps=next_steps,
            severity=severity,
            report_after=report_after,
        )
    if not all_pods_refuse:
        return None
    summary = f"The pods of {ref.title} do not accept connections on targetPort {target}."
    advice = "Make the pods listen on that port at 0.0.0.0, or correct targetPort"
    next_steps = steps.kubectl(advice, "edit", ref, field=_PORTS_FIELD)
    return Cause(
        reason="ConnectionRefused",
        summary=summary,
        chain=(ref,),
        evidence=evidence,
        next_steps=next_steps,
        severity=WARNING,
        report_after=report_after,
        fallback_for=ref,
    )


def _do_all_pods_refuse(inquiry: Inquiry, service: Ref, port: ServicePort) -> bool:
    """Return whether a listener of the proxy for this port has backends, but no healthy one."""
    listeners = inquiry.snapshot.listeners.get(f"{service.namespace}/{service.name}", ())
    return any(
        listener.backend_count and not listener.healthy_backend_count
        for listener in listeners
        if listener.port_name == port.name
    )


def _describe_ports(declared: list[ContainerPort], protocol: str) -> str:
    if not declared:
        return f"Its pods declare no {protocol} port."
    ports = abbreviate(
        f"{port.container_port} ({port.name})" if port.name else str(port.container_port)
        for port in declared
    )
    return f"Its pods declare port {ports}."


def _sample_pods(inquiry: Inquiry, service: Service) -> Iterator[Pod]:
    """Yield a few pods of a Service, among them one of each revision of a Deployment."""
    snapshot = inquiry.snapshot
    yield from islice(snapshot.pods_behind(service), PODS_SAMPLED)
    for workload in snapshot.workloads_for(service.metadata.namespace, service.spec.selector):
        pods = (owned for owned in snapshot.owned_by(workload) if isinstance(owned, Pod))
        yield from islice(pods, 1)


def _leaves_port_unused(inquiry: Inquiry, pod: Pod, declared: list[ContainerPort]) -> bool:
    """Return whether all containers declare ports, and some port in `declared` has no Service.

    Declaring ports is optional, so an undeclared target port is suspect only in that case.
    """
    if not declared or not all(container.ports for container in pod.spec.containers):
        return False
    services = inquiry.snapshot.services_selecting(pod.metadata.namespace, pod.metadata.labels)
    targets = {port.target_port or port.port for service in services for port in service.spec.ports}
    return any(targets.isdisjoint((port.container_port, port.name)) for port in declared)


def _containers_and_sidecars(pod: Pod) -> Iterator[Container]:
    yield from pod.spec.containers
    yield from (
        container for container in pod.spec.init_containers if container.restart_policy == "Always"
    )


def _declared_ports(pod: Pod) -> Iterator[ContainerPort]:
    return (port for container in _containers_and_sidecars(pod) for port in container.ports)


def _serves_target_port(pod: Pod, port: ServicePort) -> bool:
    """Return whether a pod declares a Service's target port, or has a probe on it."""
    target = port.target_port or port.port
    if any(
        target in (declared.container_port, declared.name) and declared.protocol == port.protocol
        for declared in _declared_ports(pod)
    ):
        return True
    probes = (
        probe
        for container in _containers_and_sidecars(pod)
        for probe in (container.readiness_probe, container.liveness_probe)
    )
    actions = (probe.http_get or probe.tcp_socket or probe.grpc for probe in probes if probe)
    return isinstance(target, int) and any(action and action.port == target for action in actions)
