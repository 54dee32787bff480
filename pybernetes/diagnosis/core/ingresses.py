"""The rules of `pybernetes why` for Ingresses.

They report a missing class, Service, port, Secret or address, and the problems that the built-in
Ingress controller has with an Ingress. That controller "closes" an Ingress, and answers all its
requests with 403, if an annotation that it does not support may restrict access.
"""

from collections.abc import Iterator
from datetime import datetime
from ipaddress import IPv4Address, ip_network
from typing import Final

from pybernetes.api.core_v1 import Service
from pybernetes.api.networking_v1 import Ingress, IngressClass, IngressServiceBackend
from pybernetes.contracts import ingress_annotations
from pybernetes.contracts.ingress_annotations import CLASS as BUILTIN_CLASS
from pybernetes.contracts.ingress_annotations import NGINX as NGINX_PREFIX
from pybernetes.machinery import diagnosed_messages
from pybernetes.services.proxy.core.routes import ingress as ingress_controller

from . import ingress_problems, network_policies, steps
from .findings import ERROR, WARNING, Ref
from .inquiry import (
    APPLY_GRACE,
    NAMES_SHOWN,
    Cause,
    Inquiry,
    abbreviate,
    creation_time,
    message_of,
    waiting_cause,
)
from .snapshot import backends_of

_DESCRIPTION_AND_ADVICE: Final = {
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
"""The description and the advice for each reason that the built-in controller gives."""
_SOURCE_RANGE_LISTS: Final = ("allowlist", "whitelist", "denylist")
_LOCALHOST: Final = IPv4Address("127.0.0.1")
_DEFAULT_DESCRIPTION_AND_ADVICE: Final = (
    "cannot be served as it is written",
    "Correct the Ingress",
)


def check(inquiry: Inquiry, ingress: Ingress) -> Iterator[Cause]:
    """Yield the faults of an Ingress itself. Its Services are examined separately."""
    snapshot = inquiry.snapshot
    ref = Ref.of(ingress)
    # The grace period allows for a Service or Secret that is applied just after the Ingress.
    report_after = creation_time(ingress) + APPLY_GRACE
    yield from _check_class(inquiry, ingress, report_after)
    is_builtin = ingress_problems.is_builtin(snapshot, ingress)
    causes = [
        cause
        for backend in dict.fromkeys(backends_of(ingress))
        for cause in _check_backend(inquiry, ref, backend, is_builtin=is_builtin)
    ]
    if is_builtin:
        # The controller's InvalidBackend would only repeat a missing Service or port.
        lacks_backend = any(cause.reason.endswith("NotFound") for cause in causes)
        for cause in _check_controller_problems(inquiry, ingress):
            is_repetition = lacks_backend and cause.reason == "InvalidBackend"
            if not is_repetition:
                causes.append(cause)
    causes += _check_secrets_not_fetched(inquiry, ingress)
    if is_builtin:
        causes += _check_source_ranges(inquiry, ingress)
    for cause in causes:
        yield cause._replace(report_after=max(report_after, cause.report_after))
    yield from _check_address(inquiry, ingress, report_after)


def _check_class(inquiry: Inquiry, ingress: Ingress, report_after: datetime) -> Iterator[Cause]:
    """Yield a cause if the Ingress names an IngressClass that does not exist."""
    snapshot = inquiry.snapshot
    classes = snapshot.list(IngressClass)
    class_name = ingress_controller.class_name(ingress)
    if not snapshot.has_read(IngressClass) or class_name == BUILTIN_CLASS:
        return
    missing_class_problems = ingress_controller.missing_class(ingress, classes)
    if not any(missing_class_problems):
        return
    ref = Ref.of(ingress)
    choices = abbreviate([BUILTIN_CLASS, *(other.metadata.name for other in classes)])
    advice = f"Create the class, or set ingressClassName to one of {choices}"
    yield Cause(
        reason="IngressClassNotFound",
        summary=f'IngressClass "{class_name}" does not exist, so no controller serves {ref.title}.',
        chain=(ref, Ref.to(IngressClass.resource, "", class_name)),
        next_steps=steps.kubectl(advice, "edit", ref),
        report_after=report_after,
    )


def _check_address(inquiry: Inquiry, ingress: Ingress, report_after: datetime) -> Iterator[Cause]:
    """Yield why an Ingress has no address, if it has none."""
    ref = Ref.of(ingress)
    if not ingress.status.load_balancer.ingress:
        summary = f"{ref.title} has no address"
        next_steps = steps.kubectl("Check the Ingress's events", "describe", ref)
        if events := inquiry.warning_events(ingress, "FailedService", "ControllerUnavailable"):
            evidence = [message_of(events[0])]
            yield Cause(
                reason=events[0].reason,
                summary=f"{summary}.",
                chain=(ref,),
                evidence=evidence,
                next_steps=next_steps,
                report_after=report_after,
            )
        elif inquiry.wants_details:
            yield waiting_cause(ref, f"{summary} yet.", next_steps=next_steps)


def _check_controller_problems(inquiry: Inquiry, ingress: Ingress) -> Iterator[Cause]:
    """Yield one cause for each kind of problem. Harmless ones are reported only when asked for."""
    ref = Ref.of(ingress)
    harmless_annotations = {
        key: value
        for key, value in ingress.metadata.annotations.items()
        if not ingress_annotations.restricts_access(key, value)
    }
    harmless_messages = set(ingress_annotations.warnings(harmless_annotations))
    ignored: list[str] = []
    by_reason: dict[str, list[str]] = {}
    for reason, message in ingress_problems.problems_of(inquiry, ingress):
        if reason == "DefaultBackendLimited" and not inquiry.wants_details:
            continue
        if reason == "UnsupportedAnnotation" and message in harmless_messages:
            ignored.append(message)
        else:
            by_reason.setdefault(reason, []).append(message)
    for reason, messages in by_reason.items():
        problem, advice = _DESCRIPTION_AND_ADVICE.get(reason, _DEFAULT_DESCRIPTION_AND_ADVICE)
        summary = f"{ref.title} {problem}."
        next_steps = steps.kubectl(advice, "edit", ref)
        shown = messages[:NAMES_SHOWN]
        is_mild = reason in ("Conflict", "DefaultBackendLimited")
        yield Cause(
            reason=reason,
            summary=summary,
            chain=(ref,),
            evidence=shown,
            next_steps=next_steps,
            severity=WARNING if is_mild else ERROR,
        )
    if ignored and inquiry.wants_details:
        summary = f"{ref.title} has annotations that are ignored."
        next_steps = steps.kubectl("Remove them if the application works without them", "edit", ref)
        yield Cause(
            reason="IgnoredAnnotation",
            summary=summary,
            chain=(ref,),
            evidence=ignored,
            next_steps=next_steps,
            severity=WARNING,
        )


def _check_source_ranges(inquiry: Inquiry, ingress: Ingress) -> Iterator[Cause]:
    """Yield a warning if a source-range annotation refuses requests from localhost.

    Unless the user asked for details, this is checked only if all hosts are under `.localhost`.
    """
    ref = Ref.of(ingress)
    hosts = [rule.host for rule in ingress.spec.rules]
    is_local = hosts and all(host.split(".")[-1] == "localhost" for host in hosts)
    if not (is_local or inquiry.wants_details):
        return
    for list_kind in _SOURCE_RANGE_LISTS:
        key = f"{NGINX_PREFIX}{list_kind}-source-range"
        ranges = ingress.metadata.annotations.get(key, "")
        try:
            networks = [ip_network(cidr, strict=False) for cidr in ranges.replace(",", " ").split()]
        except ValueError:  # this is reported as one of the controller's problems
            return
        is_listed = any(_LOCALHOST in network for network in networks)
        is_refused = is_listed if list_kind == "denylist" else not is_listed
        if networks and is_refused:
            summary = f"{ref.title} responds with 403 to requests from {_LOCALHOST}."
            next_steps = steps.kubectl("Change the ranges, unless that is intended", "edit", ref)
            yield Cause(
                reason="SourceRefused",
                summary=summary,
                chain=(ref,),
                evidence=[f"{key}: {ranges}"],
                next_steps=next_steps,
                severity=WARNING,
            )


def _check_secrets_not_fetched(inquiry: Inquiry, ingress: Ingress) -> Iterator[Cause]:
    """For Secrets that the user may not read, report the controller's InvalidSecret event."""
    snapshot = inquiry.snapshot
    ref = Ref.of(ingress)
    names = [tls.secret_name for tls in ingress.spec.tls]
    auth_secret = ingress.metadata.annotations.get(NGINX_PREFIX + "auth-secret", "")
    names.append(auth_secret.split("/")[-1])
    message_prefixes = [
        diagnosed_messages.secret_subject(ref.namespace, name) + " "
        for name in names
        if (ref.namespace, name) in snapshot.secrets_not_fetched
    ]
    events = [
        event
        for event in inquiry.warning_events(ingress, "InvalidSecret")
        if event.message.startswith(tuple(message_prefixes))
    ]
    if events:
        summary = f"{ref.title} referred to a Secret that was missing or unusable."
        evidence = [message_of(events[0]), "The Secret was not read; it may be correct by now."]
        next_steps = steps.kubectl_get("Check the Secret", ref.namespace, "secrets")
        yield Cause(
            reason="InvalidSecret",
            summary=summary,
            chain=(ref,),
            evidence=evidence,
            next_steps=next_steps,
            severity=WARNING,
        )


def _check_backend(
    inquiry: Inquiry, ref: Ref, backend: IngressServiceBackend, *, is_builtin: bool
) -> Iterator[Cause]:
    """Yield why one backend of the Ingress `ref` is unreachable: its Service, port or a policy."""
    service_ref = Ref.to(Service.resource, ref.namespace, backend.name)
    service = inquiry.snapshot.get(Service, ref.namespace, backend.name)
    if service is None:
        if inquiry.snapshot.is_known_missing(service_ref):
            advice = "Create the Service, or correct the Ingress's backend"
            next_steps = steps.kubectl_get(advice, ref.namespace, "services")
            yield Cause(
                reason="ServiceNotFound",
                summary=f'Service "{service_ref.name}" does not exist.',
                chain=(ref, service_ref),
                next_steps=next_steps,
            )
        return
    if service.spec.type == "ExternalName":
        return
    backend_port = backend.port.name or backend.port.number
    for port in service.spec.ports:
        if backend_port in (port.port, port.name) and port.protocol in ("", "TCP"):
            # Check NetworkPolicies only for the built-in controller. The pods of any other
            # controller are ordinary clients of the Service.
            if is_builtin:
                for cause in network_policies.check_ingress_backend(inquiry, service, port):
                    yield cause.affecting(ref)
            return
    ports = abbreviate(
        f"{port.port} ({port.name})" if port.name else str(port.port) for port in service.spec.ports
    )
    summary = (
        f"An Ingress routes to TCP port {backend_port}, which {service_ref.title} does not have."
    )
    next_steps = steps.kubectl("Correct the backend's port", "edit", ref)
    yield Cause(
        reason="ServicePortNotFound",
        summary=summary,
        chain=(ref, service_ref),
        evidence=[f"The Service's ports: {ports or 'none'}."],
        next_steps=next_steps,
    )
