"""Ingresses that are closed or not served, or whose class, Service, port or Secret is missing."""

from collections.abc import Iterator
from ipaddress import IPv4Address, ip_network
from typing import Final

from pybernetes.api.core_v1 import Service
from pybernetes.api.networking_v1 import Ingress, IngressClass, IngressServiceBackend
from pybernetes.contracts.ingress_annotations import CLASS, NGINX
from pybernetes.services.proxy.core.routes import ingress as served

from . import ingress_problems, network_policies, steps
from .findings import ERROR, WARNING, Ref
from .inquiry import (
    APPLY_GRACE,
    NAMES_SHOWN,
    Cause,
    Inquiry,
    abbreviate,
    created,
    message_of,
    waiting,
)
from .snapshot import backends_of

_NO_EFFECT: Final = "no effect"
"""The words of a problem that leaves the Ingress working."""
_PROBLEMS: Final = {
    "UnsupportedAnnotation": (
        "is closed, because the built-in controller cannot enforce an annotation",
        "Remove the annotation, or use a controller that supports it",
    ),
    "InvalidSecret": (
        "refers to a Secret that is missing or unusable",
        "Create or correct the Secret, or name another",
    ),
    "HostClosed": (
        "is closed, because the built-in controller cannot enforce an annotation for its host",
        "Remove that annotation from the other Ingress, or change the host",
    ),
    "DefaultBackendLimited": (
        "has a defaultBackend that does not get all other requests",
        "Add a rule for the requests that it should get",
    ),
    "Conflict": ("conflicts with another Ingress", "Change the host or the path"),
}
_SOURCE_RANGES: Final = {"allowlist": True, "whitelist": True, "denylist": False}
"""Whether each kind of list admits its members."""
_LOCALHOST: Final = IPv4Address("127.0.0.1")
_OTHER_PROBLEM: Final = ("cannot be served as it is written", "Correct the Ingress")


def check(inquiry: Inquiry, ingress: Ingress) -> Iterator[Cause]:
    """Yield the faults of an Ingress itself. Its Services are examined separately."""
    snapshot = inquiry.snapshot
    ref = Ref.of(ingress)
    due = created(ingress) + APPLY_GRACE
    classes = snapshot.list(IngressClass)
    name = served.class_name(ingress)
    has_classes = snapshot.has_read(IngressClass)
    if has_classes and name != CLASS and any(served.missing_class(ingress, classes)):
        root = Ref.to(IngressClass.resource, "", name)
        choices = abbreviate([CLASS, *(each.metadata.name for each in classes)])
        summary = f'IngressClass "{name}" does not exist, so no controller serves {ref.title}.'
        advice = f"Create the class, or set ingressClassName to one of {choices}"
        step = steps.kubectl(advice, "edit", ref)
        yield Cause("IngressClassNotFound", summary, (ref, root), (), step, due=due)
    # Another controller's pods are clients like any other.
    is_builtin = ingress_problems.is_builtin(snapshot, ingress)
    causes = [
        cause
        for backend in dict.fromkeys(backends_of(ingress))
        for cause in _backend(inquiry, ref, backend, is_builtin=is_builtin)
    ]
    is_missing = any(each.reason.endswith("NotFound") for each in causes)
    problems = _problems(inquiry, ingress) if is_builtin else ()
    causes += (x for x in problems if not (is_missing and x.reason == "InvalidBackend"))
    causes += _unread_secrets(inquiry, ingress)
    causes += _refuses_localhost(inquiry, ingress) if is_builtin else ()
    yield from (each._replace(due=max(due, each.due)) for each in causes)
    if not ingress.status.load_balancer.ingress:
        summary = f"{ref.title} has no address"
        step = steps.kubectl("Check the Ingress's events", "describe", ref)
        if events := inquiry.warnings(ingress, "FailedService", "ControllerUnavailable"):
            evidence = [message_of(events[0])]
            yield Cause(events[0].reason, f"{summary}.", (ref,), evidence, step, due=due)
        elif inquiry.is_explaining:
            yield waiting(ref, f"{summary} yet.", (), step)


def _problems(inquiry: Inquiry, ingress: Ingress) -> Iterator[Cause]:
    """Yield one cause for each kind of problem. Harmless ones are reported only when asked for."""
    ref = Ref.of(ingress)
    ignored = list[str]()
    by_reason: dict[str, list[str]] = {}
    for reason, message in ingress_problems.of(inquiry, ingress):
        if reason == "DefaultBackendLimited" and not inquiry.is_explaining:
            continue
        is_harmless = reason == "UnsupportedAnnotation" and _NO_EFFECT in message
        (ignored if is_harmless else by_reason.setdefault(reason, [])).append(message)
    for reason, messages in by_reason.items():
        problem, advice = _PROBLEMS.get(reason, _OTHER_PROBLEM)
        summary = f"{ref.title} {problem}."
        step = steps.kubectl(advice, "edit", ref)
        shown = messages[:NAMES_SHOWN]
        is_mild = reason in ("Conflict", "DefaultBackendLimited")
        yield Cause(reason, summary, (ref,), shown, step, WARNING if is_mild else ERROR)
    if ignored and inquiry.is_explaining:
        summary = f"{ref.title} has annotations that are ignored."
        step = steps.kubectl("Remove them if the application works without them", "edit", ref)
        yield Cause("IgnoredAnnotation", summary, (ref,), ignored, step, WARNING)


def _refuses_localhost(inquiry: Inquiry, ingress: Ingress) -> Iterator[Cause]:
    """Yield a source range that refuses localhost: a fault if all hosts are under `.localhost`."""
    ref = Ref.of(ingress)
    hosts = [each.host for each in ingress.spec.rules]
    is_local = hosts and all(each.rpartition(".")[2] == "localhost" for each in hosts)
    for name, admits in _SOURCE_RANGES.items() if is_local or inquiry.is_explaining else ():
        ranges = ingress.metadata.annotations.get(key := f"{NGINX}{name}-source-range", "")
        try:
            networks = [ip_network(each, strict=False) for each in ranges.replace(",", " ").split()]
        except ValueError:  # one of the controller's problems
            return
        if networks and any(_LOCALHOST in each for each in networks) != admits:
            summary = f"{ref.title} responds with 403 to requests from {_LOCALHOST}."
            step = steps.kubectl("Change the ranges, unless that is intended", "edit", ref)
            yield Cause("SourceRefused", summary, (ref,), [f"{key}: {ranges}"], step, WARNING)


def _unread_secrets(inquiry: Inquiry, ingress: Ingress) -> Iterator[Cause]:
    """Yield the controller's event about a Secret that the caller may not read."""
    snapshot = inquiry.snapshot
    ref = Ref.of(ingress)
    names = [each.secret_name for each in ingress.spec.tls]
    names.append(ingress.metadata.annotations.get(NGINX + "auth-secret", "").rpartition("/")[2])
    unread = [
        f"Secret {ref.namespace}/{name} "
        for name in names
        if (ref.namespace, name) in snapshot.unread_secrets
    ]
    events = [
        each
        for each in inquiry.warnings(ingress, "InvalidSecret")
        if each.message.startswith(tuple(unread))
    ]
    if events:
        summary = f"{ref.title} referred to a Secret that was missing or unusable."
        evidence = [message_of(events[0]), "The Secret was not read; it may be correct by now."]
        step = steps.get("Check the Secret", ref.namespace, "secrets")
        yield Cause("InvalidSecret", summary, (ref,), evidence, step, WARNING)


def _backend(
    inquiry: Inquiry, ref: Ref, backend: IngressServiceBackend, *, is_builtin: bool
) -> Iterator[Cause]:
    root = Ref.to(Service.resource, ref.namespace, backend.name)
    service = inquiry.snapshot.get(Service, ref.namespace, backend.name)
    if service is None:
        if inquiry.snapshot.is_absent(root):
            advice = "Create the Service, or correct the Ingress's backend"
            step = steps.get(advice, ref.namespace, "services")
            yield Cause(
                "ServiceNotFound", f'Service "{root.name}" does not exist.', (ref, root), (), step
            )
        return
    if service.spec.type == "ExternalName":
        return
    backend_port = backend.port.name or backend.port.number
    for port in service.spec.ports:
        if backend_port in (port.port, port.name) and port.protocol in ("", "TCP"):
            denials = network_policies.of_backend(inquiry, service, port) if is_builtin else ()
            yield from (each.through(ref) for each in denials)
            return
    ports = abbreviate(
        f"{service_port.port} ({service_port.name})"
        if service_port.name
        else str(service_port.port)
        for service_port in service.spec.ports
    )
    summary = f"An Ingress routes to TCP port {backend_port}, which {root.title} does not have."
    step = steps.kubectl("Correct the backend's port", "edit", ref)
    yield Cause(
        "ServicePortNotFound",
        summary,
        (ref, root),
        [f"The Service's ports: {ports or 'none'}."],
        step,
    )
