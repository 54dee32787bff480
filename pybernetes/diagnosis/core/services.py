"""Services without endpoints or an address, or whose target port is wrong."""

from collections.abc import Iterator, Mapping
from difflib import SequenceMatcher
from itertools import count, islice
from typing import Any, Final

from pybernetes.api.apps_v1 import StatefulSet
from pybernetes.api.core_v1 import Container, ContainerPort, Pod, Service, ServicePort
from pybernetes.machinery import labels, well_known
from pybernetes.machinery.conditions import is_ready
from pybernetes.machinery.host_restrictions import USE_FULL

from . import managers, network_policies, steps
from .findings import ERROR, WARNING, Ref, Severity
from .inquiry import (
    APPLY_GRACE,
    CONTROLLER_GRACE,
    Cause,
    Inquiry,
    abbreviate,
    created,
    message_of,
    waiting,
)
from .snapshot import WORKLOADS, template_of
from .steps import Steps

CANDIDATES_MAX: Final = 1_000
"""The maximum candidates per kind in the search for similar labels."""
SEARCHES_MAX: Final = 10
"""One diagnosis searches for similar labels for at most this many Services."""
SIMILARITY_MIN: Final = 0.6
PODS_SAMPLED: Final = 5
"""A target port is looked up in this many pods of a Service, and in one pod of each workload."""
_NOT_PERMITTED: Final = "Permission denied"
_PORTS: Final = ("spec", "ports")
_LABELLED: Final[tuple[type[Any], ...]] = (*WORKLOADS, Pod)
_POD_LABELS: Final = (
    well_known.POD_NAME,
    well_known.POD_INDEX,
    well_known.COMPLETION_INDEX,
)
"""Labels that controllers add to those of the pod template."""
_REVISION_LABELS: Final = ("controller-revision-hash", "pod-template-generation")


def check(inquiry: Inquiry, service: Service) -> Iterator[Cause]:
    """Yield the faults of a Service itself. Its pods are examined separately."""
    ref = Ref.of(service)
    spec = service.spec
    yield from _unbound(inquiry, service)
    yield from _without_address(inquiry, service)
    if not spec.selector or spec.type == "ExternalName":
        return
    if next(inquiry.snapshot.backing(service), None) is None:
        yield from _without_pods(inquiry, service)
        return
    causes = [item for port in spec.ports if (item := _target_port(inquiry, service, port))]
    yield from causes or network_policies.of_service(inquiry, service)
    if inquiry.is_explaining and not any(map(is_ready, inquiry.snapshot.backing(service))):
        yield waiting(ref, f"{ref.title} has no ready pod yet.")


def _unbound(inquiry: Inquiry, service: Service) -> Iterator[Cause]:
    """Yield the addresses on which the proxy cannot listen.

    Without root, a port below 1024 is no fault of the Service `kubernetes`, which has no selector,
    or of one that its node port still serves.
    """
    ref = Ref.of(service)
    routes = inquiry.snapshot.routes.get(f"{ref.namespace}/{ref.name}", ())
    routed_ports = {each.port_name for each in routes if not each.error}
    for route in (each for each in routes if each.error):
        step = steps.kubectl("Free that port, or choose another", "edit", ref, field=_PORTS)
        if route.error == _NOT_PERMITTED:
            is_expected = not service.spec.selector or route.port_name in routed_ports
            if is_expected and not inquiry.is_explaining:
                continue
            step = steps.kubectl("Choose a port from 1024", "edit", ref, field=_PORTS)
            step += steps.on_host("Give pods their own network", USE_FULL)
        summary = f"The proxy cannot listen on {route.address} for {ref.title}."
        others = abbreviate(
            each.address for each in routes if each.port_name == route.port_name and not each.error
        )
        evidence = [route.error, *([f"The port is reachable at {others}."] if others else [])]
        yield Cause("FailedListen", summary, (ref,), evidence, step)


def _without_address(inquiry: Inquiry, service: Service) -> Iterator[Cause]:
    """Yield why a load balancer has no address. A cluster may deliberately have none."""
    if service.spec.type != "LoadBalancer" or service.status.load_balancer.ingress:
        return
    ref = Ref.of(service)
    summary = f"{ref.title} has no external IP."
    step = steps.kubectl("Check the load balancer and its free addresses", "describe", ref)
    if events := inquiry.warnings(service, "SyncLoadBalancerFailed"):
        due = created(service) + CONTROLLER_GRACE
        yield Cause(events[0].reason, summary, (ref,), [message_of(events[0])], step, due=due)
    elif inquiry.is_explaining:
        yield waiting(ref, summary, (), step)


def _scaled_to_zero(inquiry: Inquiry, service: Service, workloads: list[Any]) -> Iterator[Cause]:
    """Yield a workload without replicas: a fault only if an Ingress or a route depends on it."""
    is_routed = bool(inquiry.snapshot.routes_to(service))
    if not (is_routed or inquiry.is_explaining):
        return
    if all(getattr(each.spec, "replicas", None) == 0 for each in workloads):
        ref = Ref.of(service)
        root = min(map(Ref.of, workloads))
        summary = f"{root.title} is scaled to zero, so {ref.title} has no endpoints."
        step = steps.kubectl("Scale it up", "scale", root, "--replicas=1")
        due = created(service) + APPLY_GRACE
        yield Cause(
            "NoReplicas", summary, (ref, root), (), step, ERROR if is_routed else WARNING, due
        )


def workloads_of(inquiry: Inquiry, service: Service) -> list[Any]:
    """Return the outermost workloads whose pods a Service selects, even if they have none."""
    selector = service.spec.selector
    template_selector = {key: value for key, value in selector.items() if key not in _POD_LABELS}
    namespace = service.metadata.namespace
    if not template_selector and (pod_name := selector.get(_POD_LABELS[0])):
        owner = inquiry.snapshot.get(StatefulSet, namespace, pod_name.rpartition("-")[0])
        return [owner] if owner else []
    workloads = inquiry.snapshot.workloads_for(namespace, template_selector)
    return [x for x in workloads if not managers.template_owners(inquiry.snapshot, Ref.of(x))]


def _without_pods(inquiry: Inquiry, service: Service) -> Iterator[Cause]:
    ref = Ref.of(service)
    selector = service.spec.selector
    # Without the workloads, one that is scaled to zero is indistinguishable from a wrong selector.
    needed = (Pod,) if inquiry.is_explaining else _LABELLED
    has_read_all = all(inquiry.snapshot.has_read(each, ref.namespace) for each in needed)
    if not has_read_all:
        return
    if workloads := workloads_of(inquiry, service):
        yield from _scaled_to_zero(inquiry, service, workloads)
        return
    if next(inquiry.snapshot.selected_by(ref.namespace, selector), None) is not None:
        if inquiry.is_explaining:
            yield waiting(ref, f"All pods of {ref.title} have finished or are terminating.")
        return
    evidence, step = _selector_advice(inquiry, service)
    summary = f"The selector {labels.from_map(selector)} of {ref.title} matches no pod."
    due = created(service) + APPLY_GRACE
    yield Cause("SelectorMatchesNothing", summary, (ref,), evidence, step, due=due)


def _selector_advice(inquiry: Inquiry, service: Service) -> tuple[list[str], Steps]:
    """Return the evidence and the steps for a selector that matches no pod."""
    ref = Ref.of(service)
    selector = service.spec.selector
    advice = "Correct the selector, or create pods that match it"
    general_step = steps.get(advice, ref.namespace, "pods", "--show-labels")
    if next(inquiry.once("searches", count)) >= SEARCHES_MAX:
        return [], general_step
    if labelled := _labelled_at_runtime(inquiry, service):
        pod, current = labelled
        keys = abbreviate(current)
        evidence = [
            f"{pod.title} has {labels.from_map(current)}. Its template lacks {keys}, so the"
            " application sets that, as for a leader."
        ]
        wanted = labels.from_map({key: selector[key] for key in current})
        advice = f"Keep the selector, and check why the application gives no pod {wanted}"
        return evidence, steps.kubectl(advice, "logs", pod, "--all-containers")
    if (nearest := _nearest(inquiry, service)) is None:
        return [], general_step
    owner, similar_labels = nearest
    evidence = [f"{owner.title} has similar labels: {labels.from_map(similar_labels)}"]
    missing = selector.keys() - {*similar_labels, *_POD_LABELS, *_REVISION_LABELS}
    if missing and len(similar_labels) < len(selector):  # there may be no leader yet
        advice = f"Unless the application sets {abbreviate(missing)} later, correct the selector"
        return evidence, steps.get(advice, ref.namespace, "pods", "--show-labels")
    advice = f"If the Service is meant for {owner.title}, change its selector"
    new_selector = str(labels.from_map(similar_labels))
    return evidence, steps.kubectl(advice, "set selector", ref, new_selector)


def _labelled_at_runtime(inquiry: Inquiry, service: Service) -> tuple[Ref, dict[str, str]] | None:
    """Return a pod that misses the selector only in labels that its application sets, and those.

    Such are the labels that a pod has, although neither its template nor its controller sets them.
    """
    snapshot = inquiry.snapshot
    selector = service.spec.selector
    found = []
    for pod in islice(snapshot.list(Pod, service.metadata.namespace), CANDIDATES_MAX):
        pod_labels = pod.metadata.labels
        controller = snapshot.controller_of(pod)
        if not isinstance(controller, WORKLOADS):
            continue
        given = {*template_of(controller).metadata.labels, *_POD_LABELS, *_REVISION_LABELS}
        differing = {key for key, value in selector.items() if pod_labels.get(key) != value}
        if differing <= pod_labels.keys() - given:
            found.append((Ref.of(pod), {key: pod_labels[key] for key in differing}))
    return min(found, key=lambda each: each[0], default=None)


def _nearest(inquiry: Inquiry, service: Service) -> tuple[Ref, dict[str, str]] | None:
    """Return the workload or pod whose labels most resemble the selector, and those labels."""
    namespace = service.metadata.namespace
    selector = service.spec.selector

    def candidates() -> list[tuple[Ref, Mapping[str, str]]]:
        return sorted(
            (Ref.of(each), (each if kind is Pod else template_of(each)).metadata.labels)
            for kind in _LABELLED
            for each in islice(inquiry.snapshot.list(kind, namespace), CANDIDATES_MAX)
            if not inquiry.owners(each)
        )

    best = SIMILARITY_MIN * len(selector)
    nearest = None
    for ref, candidate_labels in inquiry.once(("labels", namespace), candidates):
        pairs = [_nearest_label(key, value, candidate_labels) for key, value in selector.items()]
        # A label that the candidate lacks altogether counts as half a match.
        score = sum(pair[0] if pair[1] else 0.5 for pair in pairs)
        if score > best:
            best = score
            nearest = (ref, {key: candidate_labels[key] for _, key in pairs if key})
    return nearest


def _nearest_label(key: str, value: str, candidate_labels: Mapping[str, str]) -> tuple[float, str]:
    """Return a similarity from 0 to 1, and the key of the label; empty if there is none."""
    if key in candidate_labels:
        return (1 + 3 * SequenceMatcher(None, value, candidate_labels[key]).ratio()) / 4, key
    return next(
        ((0.75, other) for other in sorted(candidate_labels) if candidate_labels[other] == value),
        (0, ""),
    )


def _target_port(inquiry: Inquiry, service: Service, port: ServicePort) -> Cause | None:
    if service.spec.cluster_ip == "None":  # clients connect to the pods themselves
        return None
    ref = Ref.of(service)
    target = port.target_port or port.port
    routes = inquiry.snapshot.routes.get(f"{ref.namespace}/{ref.name}", ())
    routes = [each for each in routes if each.port_name == port.name and each.backend_count]
    refusing = [each for each in routes if not each.healthy_backend_count]
    pod = next(inquiry.snapshot.backing(service))
    declared = [each for each in _ports(pod) if each.protocol == port.protocol]
    is_suspect = not _serves(pod, port) and _leaves_port_unused(inquiry, pod, declared)
    if not (is_suspect or refusing or isinstance(target, str)):
        return None
    is_declared = any(_serves(each, port) for each in _sample(inquiry, service))
    if is_declared and not refusing:
        return None
    port_list = abbreviate(
        f"{item.container_port} ({item.name})" if item.name else str(item.container_port)
        for item in declared
    )
    evidence = [
        f"Its pods declare {f'port {port_list}' if port_list else f'no {port.protocol} port'}."
    ]
    due = created(service) + APPLY_GRACE
    advice = "Set targetPort to the port that the pods listen on"
    step = steps.kubectl(advice, "edit", ref, field=_PORTS)
    if isinstance(target, str) and not is_declared:
        summary = f'{ref.title} has targetPort "{target}", but its pods have no port of that name.'
        return Cause("WrongTargetPort", summary, (ref,), evidence, step, due=due)
    severity: Severity = WARNING
    if refusing:
        severity = ERROR
        evidence.append("The proxy's last connection to each of the pods failed.")
    if is_suspect and not is_declared:
        summary = f"{ref.title} has targetPort {target}, which its pods do not declare."
        return Cause("WrongTargetPort", summary, (ref,), evidence, step, severity, due)
    if not refusing:
        return None
    summary = f"The pods of {ref.title} do not accept connections on targetPort {target}."
    advice = "Make the pods listen on that port at 0.0.0.0, or correct targetPort"
    step = steps.kubectl(advice, "edit", ref, field=_PORTS)
    return Cause("ConnectionRefused", summary, (ref,), evidence, step, WARNING, due, unless=ref)


def _sample(inquiry: Inquiry, service: Service) -> Iterator[Pod]:
    """Yield a few pods of a Service, among them one of each revision of a Deployment."""
    snapshot = inquiry.snapshot
    yield from islice(snapshot.backing(service), PODS_SAMPLED)
    for workload in snapshot.workloads_for(service.metadata.namespace, service.spec.selector):
        yield from islice(
            (item for item in snapshot.owned_by(workload) if isinstance(item, Pod)), 1
        )


def _leaves_port_unused(inquiry: Inquiry, pod: Pod, declared: list[ContainerPort]) -> bool:
    """Return whether an undeclared target port is suspect, although declaring ports is optional."""
    if not declared or not all(each.ports for each in pod.spec.containers):
        return False
    services = inquiry.snapshot.services_of(pod.metadata.namespace, pod.metadata.labels)
    targets = {port.target_port or port.port for each in services for port in each.spec.ports}
    return any(not {each.container_port, each.name} & targets for each in declared)


def _containers(pod: Pod) -> Iterator[Container]:
    yield from pod.spec.containers
    yield from (each for each in pod.spec.init_containers if each.restart_policy == "Always")


def _ports(pod: Pod) -> Iterator[ContainerPort]:
    return (port for each in _containers(pod) for port in each.ports)


def _serves(pod: Pod, port: ServicePort) -> bool:
    """Return whether a pod declares a Service's target port, or has a probe on it."""
    target = port.target_port or port.port
    if any(
        target in (item.container_port, item.name) and item.protocol == port.protocol
        for item in _ports(pod)
    ):
        return True
    probes = (
        item for each in _containers(pod) for item in (each.readiness_probe, each.liveness_probe)
    )
    actions = (each.http_get or each.tcp_socket or each.grpc for each in probes if each)
    return isinstance(target, int) and any(each and each.port == target for each in actions)
