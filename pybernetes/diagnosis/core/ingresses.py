"""Ingresses whose class, Service or port does not exist."""

from collections.abc import Iterator

from pybernetes.api.core_v1 import Service
from pybernetes.api.networking_v1 import Ingress, IngressClass, IngressServiceBackend
from pybernetes.machinery.ingress_annotations import CLASS
from pybernetes.services.proxy.core.routes import ingress as served

from . import network_policies
from .findings import Ref, command, kubectl
from .inquiry import APPLY_GRACE, Cause, Inquiry, abbreviate, created, waiting
from .snapshot import backends_of


def check(inquiry: Inquiry, ingress: Ingress) -> Iterator[Cause]:
    """Yield the faults of an Ingress itself. Its Services are examined separately."""
    snapshot, ref, due = inquiry.snapshot, Ref.of(ingress), created(ingress) + APPLY_GRACE
    classes, name = snapshot.list(IngressClass), served.class_name(ingress)
    has_classes = snapshot.has_read(IngressClass)
    if has_classes and name != CLASS and any(served.missing_class(ingress, classes)):
        root = Ref.to(IngressClass.resource, "", name)
        choices = abbreviate([CLASS, *(each.metadata.name for each in classes)])
        summary = f'IngressClass "{name}" does not exist, so no controller serves {ref.title}.'
        step = (
            f"Create the class, or set ingressClassName to one of {choices}: {kubectl('edit', ref)}"
        )
        yield Cause("IngressClassNotFound", summary, (ref, root), (), step, due=due)
    # Another controller's pods are clients like any other.
    is_builtin = (has_classes or name == CLASS) and served.is_managed(ingress, classes)
    for backend in dict.fromkeys(backends_of(ingress)):
        for cause in _backend(inquiry, ref, backend, is_builtin=is_builtin):
            yield cause._replace(due=max(due, cause.due))
    if inquiry.is_explaining and not ingress.status.load_balancer.ingress:
        step = f"Check the Ingress's events: {kubectl('describe', ref)}"
        yield waiting(ref, f"{ref.title} has no address yet.", (), step)


def _backend(
    inquiry: Inquiry, ref: Ref, backend: IngressServiceBackend, *, is_builtin: bool
) -> Iterator[Cause]:
    root = Ref.to(Service.resource, ref.namespace, backend.name)
    service = inquiry.snapshot.get(Service, ref.namespace, backend.name)
    if service is None:
        if inquiry.snapshot.is_absent(root):
            listing = command(ref.namespace, ["get", "services"])
            step = f"Create the Service, or correct the Ingress's backend: {listing}"
            yield Cause(
                "ServiceNotFound", f'Service "{root.name}" does not exist.', (ref, root), (), step
            )
        return
    if service.spec.type == "ExternalName":
        if is_builtin:
            summary = (
                f'Service "{root.name}" is of type ExternalName, which is not a valid backend.'
            )
            step = "Use a Service without a selector, and give it an EndpointSlice."
            yield Cause("InvalidBackend", summary, (ref, root), (), step)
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
    step = f"Correct the backend's port: {kubectl('edit', ref)}"
    yield Cause(
        "ServicePortNotFound",
        summary,
        (ref, root),
        [f"The Service's ports: {ports or 'none'}."],
        step,
    )
