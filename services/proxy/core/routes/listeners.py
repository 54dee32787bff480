"""Validates a Gateway's listeners, and attaches routes to them.

A Gateway is compiled in three steps: `validate` its listeners, `attach` each route, and convert
each listener with `model_of`. A host name is exact, a wildcard such as `*.example.com`, or "" for
all hosts.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import field
from typing import Final

from pybernetes.machinery import errors, labels
from pybernetes.machinery.names import PORT_MAX
from pybernetes.primitives.dataclass import dataclass

from ..gateway.model import Certificate, Listener, Rule, Target, VirtualHost
from .matches import Rank
from .objects import GROUP, ListenerSpec, Object, ParentRef
from .references import Cluster, Invalid, Problem, covers
from .rules import Route
from .specs import require_grant

_ROUTE_KINDS_BY_PROTOCOL: Final[Mapping[str, tuple[str, ...]]] = {
    "HTTP": ("HTTPRoute", "GRPCRoute"),
    "HTTPS": ("HTTPRoute", "GRPCRoute"),
    "TLS": ("TLSRoute",),
}
"""The kinds of route that a listener of each protocol can serve."""


@dataclass(slots=True)
class ListenerState:
    """A listener while its Gateway is compiled."""

    spec: ListenerSpec
    kinds: tuple[str, ...] = ()
    """The kinds of route that may attach."""
    certificates: tuple[tuple[str, Certificate], ...] = ()
    """Pairs of an SNI name and its certificate. The default certificate has the name ""."""
    refused: Problem | None = None
    """Why the condition Accepted is false."""
    conflict: Problem | None = None
    """Why the condition Conflicted is true."""
    unresolved: Problem | None = None
    """Why the condition ResolvedRefs is false."""
    routes: dict[tuple[str, str, str], tuple[Route, list[str]]] = field(default_factory=dict)
    """The attached routes by kind, namespace and name, oldest first.

    Each route is paired with the host names that it serves on this listener.
    """

    @property
    def terminates_tls(self) -> bool:
        """Whether the listener terminates TLS and so needs a certificate."""
        is_passthrough = self.spec.tls is not None and self.spec.tls.mode == "Passthrough"
        return self.spec.protocol in ("HTTPS", "TLS") and not is_passthrough

    @property
    def is_served(self) -> bool:
        """Whether the listener accepts connections."""
        has_certificate = bool(self.certificates) or not self.terminates_tls
        return self.refused is None and self.conflict is None and has_certificate


def validate(
    gateway: Object, specs: Sequence[ListenerSpec], cluster: Cluster
) -> list[ListenerState]:
    """Return a Gateway's listeners with their problems and conflicts, but no routes yet."""
    listeners = [_validate_listener(gateway, spec, cluster) for spec in specs]
    accepted = [listener for listener in listeners if listener.refused is None]
    for listener in accepted:
        spec = listener.spec
        on_same_port = [
            other.spec
            for other in accepted
            if other is not listener and other.spec.port == spec.port
        ]
        is_plain_http = spec.protocol == "HTTP"
        if any((other.protocol == "HTTP") != is_plain_http for other in on_same_port):
            text = f"port {spec.port} has listeners with and without TLS"
            listener.conflict = Problem("ProtocolConflict", text)
        elif any(other.hostname == spec.hostname for other in on_same_port):
            text = f"port {spec.port} has another listener with this hostname"
            listener.conflict = Problem("HostnameConflict", text)
    return listeners


def _validate_listener(gateway: Object, spec: ListenerSpec, cluster: Cluster) -> ListenerState:
    listener = ListenerState(spec)
    supported = _ROUTE_KINDS_BY_PROTOCOL.get(spec.protocol)
    if supported is None:
        text = (
            f"protocol {spec.protocol} is not supported, only {', '.join(_ROUTE_KINDS_BY_PROTOCOL)}"
        )
        listener.refused = Problem("UnsupportedProtocol", text)
        return listener
    requested = [(route_kind.group, route_kind.kind) for route_kind in spec.allowed_routes.kinds]
    if not requested:
        requested = [(GROUP, kind) for kind in supported]
    listener.kinds = tuple(kind for kind in supported if (GROUP, kind) in requested)
    if len(listener.kinds) < len(set(requested)):
        text = f"protocol {spec.protocol} supports only {' and '.join(supported)}"
        listener.unresolved = Problem("InvalidRouteKinds", text)
    if not 0 < spec.port <= PORT_MAX:
        listener.refused = Problem("PortUnavailable", f"{spec.port} is not a port")
    elif spec.tls is not None and spec.tls.options:
        listener.refused = Problem("UnsupportedValue", "tls.options is not supported")
    elif spec.tls is not None and spec.protocol != "TLS" and not listener.terminates_tls:
        text = f"protocol {spec.protocol} does not support tls.mode {spec.tls.mode}"
        listener.refused = Problem("UnsupportedValue", text)
    if listener.terminates_tls:
        try:
            listener.certificates = _certificates(gateway, spec, cluster)
        except Invalid as error:
            listener.unresolved = error.problem
    return listener


def _certificates(
    gateway: Object, spec: ListenerSpec, cluster: Cluster
) -> tuple[tuple[str, Certificate], ...]:
    """Return a listener's certificates by SNI name. Raises Invalid.

    The first certificate is the default, under the name "". If the listener has several
    certificates, each is also listed under the DNS names that it is valid for.
    """
    refs = spec.tls.certificate_refs if spec.tls else ()
    if not refs:
        raise Invalid("tls.certificateRefs is required", "InvalidCertificateRef")
    by_name: dict[str, Certificate] = {}
    for ref in refs:
        namespace = ref.namespace or gateway.metadata.namespace
        if (ref.group, ref.kind) != ("", "Secret"):
            raise Invalid(f"{ref.kind} {ref.name} is not a core Secret", "InvalidCertificateRef")
        # A Secret in another namespace needs a ReferenceGrant.
        require_grant(cluster, gateway, "Secret", namespace, ref.name)
        secret = cluster.tls_secret(namespace, ref.name)
        if isinstance(secret, str):  # an error message
            raise Invalid(secret, "InvalidCertificateRef")
        by_name.setdefault("", secret.certificate)
        if len(refs) > 1:
            for name in secret.dns_names:
                by_name.setdefault(name, secret.certificate)
    return tuple(by_name.items())


def attach(
    route: Route, ref: ParentRef, gateway: Object, listeners: list[ListenerState], cluster: Cluster
) -> Problem | None:
    """Attach a route to the listeners that `ref` selects; return the problem if none accepts it."""
    # An unset `sectionName` is "" and an unset `port` is 0. Both select every listener.
    selected = [
        listener
        for listener in listeners
        if ref.section_name in ("", listener.spec.name) and ref.port in (0, listener.spec.port)
    ]
    if not selected:
        return Problem("NoMatchingParent", "the Gateway has no such listener")
    allowing = [
        listener
        for listener in selected
        if _check_allowed_routes(listener, route, gateway, cluster)
    ]
    if not allowing:
        _, namespace, _ = route.key
        text = f"no listener allows a {route.kind} from namespace {namespace}"
        return Problem("NotAllowedByListeners", text)
    is_attached = False
    for listener in allowing:
        hostnames = list(dict.fromkeys(_intersection(listener.spec.hostname, route.hostnames)))
        if hostnames:
            listener.routes[route.key] = (route, hostnames)
            is_attached = True
    if not is_attached:
        return Problem("NoMatchingListenerHostname", "no listener matches the route's hostnames")
    return None


def _check_allowed_routes(
    listener: ListenerState, route: Route, gateway: Object, cluster: Cluster
) -> bool:
    """Return whether the listener's `allowedRoutes` admits a route.

    If its namespace selector turns out to be invalid, this also sets `listener.refused`.
    """
    allowed = listener.spec.allowed_routes.namespaces
    _, namespace, _ = route.key
    if route.kind not in listener.kinds:
        return False
    if allowed.source != "Selector":
        is_same_namespace = namespace == gateway.metadata.namespace
        return allowed.source == "All" or (allowed.source == "Same" and is_same_namespace)
    try:
        selector = labels.from_label_selector(allowed.selector)
    except errors.BadRequest as error:
        listener.refused = Problem("UnsupportedValue", f"allowedRoutes: {error.message}")
        return False
    return selector.matches(cluster.namespace_labels(namespace))


def _intersection(listener_hostname: str, hostnames: Sequence[str]) -> Iterator[str]:
    """For each of a route's host names that overlaps the listener's, yield the narrower one."""
    for hostname in hostnames or ("",):
        if covers(listener_hostname, hostname):
            yield hostname
        elif covers(hostname, listener_hostname):
            yield listener_hostname


def model_of(listener: ListenerState) -> Listener:
    """Convert a listener and its routes to the gateway's routing model."""
    ranked_rules_by_host: dict[str, list[tuple[Rank, Rule]]] = {}
    tls_targets: dict[str, tuple[Target, ...]] = {}
    for route, hostnames in listener.routes.values():
        for hostname in hostnames:
            if route.kind == "TLSRoute":
                targets = tuple(target for _, rule in route.rules for target in rule.targets)
                tls_targets.setdefault(hostname, targets)
            else:
                ranked_rules_by_host.setdefault(hostname, []).extend(route.rules)
    hosts = []
    for hostname, rules in ranked_rules_by_host.items():
        # Among equal ranks, the oldest route and its first rule stay in front.
        rules.sort(key=lambda rank_and_rule: rank_and_rule[0])
        hosts.append(VirtualHost(hostname=hostname, rules=tuple(rule for _, rule in rules)))
    if listener.spec.protocol == "TLS" and not tls_targets:
        # A TLS listener without routes still serves its host name, with no backends.
        tls_targets[listener.spec.hostname] = ()
    return Listener(
        hostname=listener.spec.hostname,
        hosts=tuple(hosts),
        certificates=listener.certificates,
        passthrough=tuple(tls_targets.items()),
    )
