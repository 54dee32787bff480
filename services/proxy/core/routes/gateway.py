"""Compiles a Gateway API Gateway with its routes: one pass yields its ports and every status.

The controller (`routes/gateways.py`) calls `compile_gateway`, starts to serve the resulting ports,
and then calls `gateway_status` with their addresses.
"""

from collections.abc import Iterable
from typing import Final

from pybernetes.contracts import published_ports
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ..gateway.model import Listener, Port
from .addresses import Published
from .listeners import ListenerState, attach, model_of, validate
from .objects import CONTROLLER, GROUP, GatewaySpec, Object
from .references import Cluster, Invalid, Problem, errors_as_invalid
from .rules import Route
from .specs import convert_spec
from .status import condition

FEATURES: Final = (
    "GRPCRoute",
    "GRPCRouteNamedRouteRule",
    "Gateway",
    "GatewayAddressEmpty",
    "GatewayHTTPListenerIsolation",
    "GatewayHTTPSListenerDetectMisdirectedRequests",
    "GatewayInfrastructurePropagation",
    "GatewayPort8080",
    "HTTPRoute",
    "HTTPRoute303RedirectStatusCode",
    "HTTPRoute307RedirectStatusCode",
    "HTTPRoute308RedirectStatusCode",
    "HTTPRouteBackendProtocolH2C",
    "HTTPRouteBackendProtocolWebSocket",
    "HTTPRouteBackendRequestHeaderModification",
    "HTTPRouteBackendTimeout",
    "HTTPRouteCORS",
    "HTTPRouteDestinationPortMatching",
    "HTTPRouteHostRewrite",
    "HTTPRouteMethodMatching",
    "HTTPRouteNamedRouteRule",
    "HTTPRouteParentRefPort",
    "HTTPRoutePathRedirect",
    "HTTPRoutePathRewrite",
    "HTTPRoutePortRedirect",
    "HTTPRouteQueryParamMatching",
    "HTTPRouteRequestMirror",
    "HTTPRouteRequestMultipleMirrors",
    "HTTPRouteRequestPercentageMirror",
    "HTTPRouteRequestTimeout",
    "HTTPRouteResponseHeaderModification",
    "HTTPRouteSchemeRedirect",
    "ReferenceGrant",
    "TLSRoute",
    "TLSRouteModeMixed",
    "TLSRouteModeTerminate",
)
"""The supported features, by their names in Gateway API's conformance suite; sorted."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Compiled:
    """A Gateway's ports, and the data for its own and its routes' statuses."""

    generation: int
    spec: GatewaySpec
    refused: Problem | None
    """Why the Gateway is not accepted; None if it is."""
    listeners: tuple[ListenerState, ...]
    ports: tuple[Port, ...]
    """The compiled ports, not yet bound to addresses."""
    parents: dict[tuple[str, str, str], list[Json]]
    """This Gateway's entries in each route's `status.parents`, by (kind, namespace, name)."""


def owner_of(namespace: str, name: str) -> str:
    """Return the name under which a Gateway's ports are served."""
    return f"Gateway {namespace}/{name}"


def class_problem(gateway_class: Object) -> Problem | None:
    """Return why one of our GatewayClasses is not accepted; None if it is."""
    if gateway_class.spec.get("parametersRef"):
        return Problem("InvalidParameters", "a GatewayClass's parametersRef is not supported")
    return None


def class_status(gateway_class: Object) -> Json:
    """Return the status of one of our GatewayClasses."""
    accepted = condition(
        "Accepted", gateway_class.metadata.generation, class_problem(gateway_class)
    )
    return {"conditions": [accepted], "supportedFeatures": [{"name": name} for name in FEATURES]}


def compile_gateway(
    gateway: Object, gateway_class: Object, routes: Iterable[Route], cluster: Cluster
) -> Compiled:
    """Compile a Gateway with the routes that name it as a parent."""
    try:
        with errors_as_invalid():
            return _compile_or_raise(gateway, gateway_class, routes, cluster)
    except Invalid as error:
        return Compiled(
            generation=gateway.metadata.generation,
            spec=GatewaySpec(),
            refused=Problem("Invalid", str(error)),
            listeners=(),
            ports=(),
            parents={},
        )


def _compile_or_raise(
    gateway: Object, gateway_class: Object, routes: Iterable[Route], cluster: Cluster
) -> Compiled:
    meta = gateway.metadata
    try:
        spec = convert_spec(gateway.spec, GatewaySpec)
        refused = class_problem(gateway_class) or _unsupported_feature(spec)
    except Invalid as error:
        spec = GatewaySpec()
        refused = Problem("Invalid", f"spec: {error}")
    listeners = validate(gateway, spec.listeners, cluster)
    parents: dict[tuple[str, str, str], list[Json]] = {}
    # The oldest route comes first, because it wins a conflict.
    for route in sorted(routes, key=lambda route: route.age):
        for parent in route.parents:
            if parent.gateway == (meta.namespace, meta.name):
                problem = attach(route, parent.ref, gateway, listeners, cluster)
                parent_status = _parent_status(route, parent.tree, problem)
                parents.setdefault(route.key, []).append(parent_status)
    if refused is None and all(listener.refused or listener.conflict for listener in listeners):
        refused = Problem("ListenersNotValid", "no listener is valid")
    return Compiled(
        generation=meta.generation,
        spec=spec,
        refused=refused,
        listeners=tuple(listeners),
        ports=_ports_of(gateway, listeners) if refused is None else (),
        parents=parents,
    )


def _ports_of(gateway: Object, listeners: Iterable[ListenerState]) -> tuple[Port, ...]:
    """Group the listeners that can be served by their port."""
    by_port: dict[tuple[int, bool], list[Listener]] = {}
    for listener in listeners:
        if listener.is_served:
            is_tls = listener.spec.protocol != "HTTP"
            by_port.setdefault((listener.spec.port, is_tls), []).append(model_of(listener))
    owner = owner_of(gateway.metadata.namespace, gateway.metadata.name)
    return tuple(
        Port(owner=owner, number=number, addresses=(), is_tls=is_tls, listeners=tuple(models))
        for (number, is_tls), models in by_port.items()
    )


def _unsupported_feature(spec: GatewaySpec) -> Problem | None:
    """Return the first feature of a spec that we do not support, or None."""
    if spec.infrastructure.parameters_ref is not None:
        return Problem("InvalidParameters", "infrastructure.parametersRef is not supported")
    # This annotation publishes ports on the host. It would take effect with the proxy's
    # permissions, not with those of the Gateway's author.
    if published_ports.ANNOTATION in spec.infrastructure.annotations:
        return Problem("Invalid", f"the annotation {published_ports.ANNOTATION} is not supported")
    if any(address.value or address.type != "IPAddress" for address in spec.addresses):
        return Problem("UnsupportedAddress", "addresses are assigned, and cannot be chosen")
    if spec.allowed_listeners.namespaces.source != "None":
        return Problem("Invalid", "allowedListeners (ListenerSet) is not supported")
    return None


def _parent_status(route: Route, ref: Json, refused: Problem | None) -> Json:
    """Return one entry of a route's `status.parents`; `refused` is why it did not attach."""
    rule_errors = "; ".join(route.rule_errors)
    if refused is None and not route.is_valid:
        refused = Problem("UnsupportedValue", rule_errors)
    unresolved = None
    if route.unresolved:
        text = "; ".join(problem.message for problem in route.unresolved)
        unresolved = Problem(route.unresolved[0].reason, text)
    conditions = [
        condition("Accepted", route.generation, refused),
        condition("ResolvedRefs", route.generation, unresolved),
    ]
    if rule_errors and refused is None:
        dropped = Problem("UnsupportedValue", f"Dropped Rule: {rule_errors}")
        conditions.append(condition("PartiallyInvalid", route.generation, dropped, holds=True))
    return {"parentRef": ref, "controllerName": CONTROLLER, "conditions": conditions}


def gateway_status(compiled: Compiled, published: Published) -> Json:
    """Return a Gateway's status, including the result of publishing its ports."""
    generation = compiled.generation
    accepted = condition("Accepted", generation, compiled.refused)
    invalid_listeners = [
        listener.spec.name
        for listener in compiled.listeners
        if listener.refused or listener.conflict
    ]
    if invalid_listeners and compiled.refused is None:
        partly_invalid = Problem(
            "ListenersNotValid", f"invalid listeners: {', '.join(invalid_listeners)}"
        )
        accepted = condition("Accepted", generation, partly_invalid, holds=True)
    not_programmed = None
    if not compiled.ports:
        cause = compiled.refused.message if compiled.refused else "no listener is ready"
        not_programmed = Problem("Invalid", cause)
    elif not published.address:
        not_programmed = Problem("AddressNotAssigned", published.error or "waiting for the Service")
    programmed = condition("Programmed", generation, not_programmed)
    if not_programmed is None:
        programmed["message"] = published.summary
    addresses = [{"type": "IPAddress", "value": published.address}] if published.address else []
    return {
        "addresses": addresses,
        "conditions": [accepted, programmed],
        "listeners": [
            _listener_status(listener, generation, not_programmed, published)
            for listener in compiled.listeners
        ],
    }


def _listener_status(
    listener: ListenerState,
    generation: int,
    gateway_not_programmed: Problem | None,
    published: Published,
) -> Json:
    refused = listener.refused or listener.conflict
    if bind_error := published.unbound.get(listener.spec.port):
        refused = refused or Problem("PortUnavailable", bind_error)
    not_programmed = None
    if refused:
        not_programmed = Problem("Invalid", refused.message)
    elif listener.unresolved and not listener.is_served:
        not_programmed = Problem("Invalid", listener.unresolved.message)
    elif gateway_not_programmed is not None:
        not_programmed = Problem("Pending", gateway_not_programmed.message)
    conflict = listener.conflict or Problem("NoConflicts", "")
    return {
        "name": listener.spec.name,
        "supportedKinds": [{"group": GROUP, "kind": kind} for kind in listener.kinds],
        "attachedRoutes": sum(route.is_valid for route, _ in listener.routes.values()),
        "conditions": [
            condition("Accepted", generation, refused),
            condition("ResolvedRefs", generation, listener.unresolved),
            condition("Programmed", generation, not_programmed),
            condition("Conflicted", generation, conflict, holds=listener.conflict is not None),
        ],
    }
