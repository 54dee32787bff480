"""Compiles one HTTPRoute, GRPCRoute or TLSRoute, independently of the Gateways it attaches to.

Each rule of the result has exactly one match, so a rule of the spec with three matches becomes
three.
"""

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from typing import Final, NamedTuple

from pybernetes.machinery import durations
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ..gateway.model import (
    Cors,
    HeaderChanges,
    Headers,
    Match,
    PathChange,
    Policy,
    Redirect,
    Rule,
    ServicePortRef,
    Target,
)
from .matches import Rank, checked_header_name, grpc_match, http_match
from .objects import (
    GROUP,
    BackendRef,
    CorsFilter,
    Filter,
    Header,
    HeaderModifier,
    Object,
    ParentRef,
    PathModifier,
    RouteSpec,
    RuleSpec,
    Timeouts,
)
from .policies import checked_names, checked_origin
from .references import (
    APP_PROTOCOLS,
    REGEXES_MAX,
    TOO_MANY_REGEXES,
    Age,
    Cluster,
    Invalid,
    Problem,
    age,
    checked_host,
    checked_path,
    errors_as_invalid,
    service_port,
)
from .specs import convert_spec, require_grant

_HEADER_FILTERS: Final = ("RequestHeaderModifier", "ResponseHeaderModifier")
_FILTERS: Final = (*_HEADER_FILTERS, "RequestRedirect", "URLRewrite", "RequestMirror", "CORS")
_PROTECTED_HEADERS: Final = frozenset(
    ("host", "content-length", "transfer-encoding", "connection", "upgrade", "keep-alive", "te")
)
"""Headers that filters may not modify.

Otherwise the gateway and its peer could disagree on routing or message framing.
"""
_CONTROL_CHARACTER: Final = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")


class Parent(NamedTuple):
    """A route's reference to a Gateway."""

    gateway: tuple[str, str]
    """The Gateway's namespace and name."""
    ref: ParentRef
    tree: Json
    """The parentRef as written in the spec, which is echoed in the status."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Route:
    """A compiled route."""

    kind: str
    age: Age
    """The route's creation time, namespace and name. The oldest route wins a conflict."""
    generation: int
    parents: tuple[Parent, ...]
    hostnames: tuple[str, ...] = ()
    rules: tuple[tuple[Rank, Rule], ...] = ()
    rule_errors: tuple[str, ...] = ()
    """The error of each rule that is not served."""
    is_valid: bool = False
    """Whether any rule is served."""
    unresolved: tuple[Problem, ...] = ()
    """The backend references that do not resolve."""

    @property
    def key(self) -> tuple[str, str, str]:
        """The route's kind, namespace and name."""
        return self.kind, self.age.namespace, self.age.name


def compile_route(route: Object, cluster: Cluster) -> Route:
    """Compile a route.

    An invalid rule keeps its valid matches and responds with 500, so that its requests do not fall
    through to another rule.
    """
    meta = route.metadata
    route_without_rules = Route(
        kind=route.kind, age=age(meta), generation=meta.generation, parents=tuple(_parents(route))
    )
    try:
        with errors_as_invalid():
            spec = convert_spec(route.spec, RouteSpec)
    except Invalid as error:
        return replace(route_without_rules, rule_errors=(f"spec: {error}",))
    compiler = _RuleCompiler(route, cluster)
    rules: list[tuple[Rank, Rule]] = []
    rule_errors: list[str] = []
    for index, rule_json in enumerate(spec.rules):
        matches: list[tuple[Rank, Match]] = []
        try:
            with errors_as_invalid():
                compiler.add_matches(rule_json, matches)
                rule = compiler.compile(
                    convert_spec(rule_json, RuleSpec), [match for _, match in matches]
                )
        except Invalid as error:
            rule_errors.append(f"spec.rules[{index}]: {error}")
            rule = Rule(owner=compiler.owner, status=500)
        rules += ((rank, replace(rule, match=match)) for rank, match in matches)
    return replace(
        route_without_rules,
        hostnames=tuple(hostname.lower() for hostname in spec.hostnames),
        rules=tuple(rules),
        rule_errors=tuple(rule_errors),
        is_valid=not rule_errors or len(rule_errors) < len(spec.rules),
        unresolved=tuple(dict.fromkeys(compiler.unresolved)),
    )


def _parents(route: Object) -> Iterator[Parent]:
    """Yield the parentRefs that name a Gateway, even if the rest of the spec is invalid."""
    trees = route.spec.get("parentRefs")
    if not isinstance(trees, list):
        return
    for tree in trees:
        # An invalid reference names no Gateway, so no controller reports a status for it.
        with suppress(Invalid):
            ref = convert_spec(tree, ParentRef)
            if (ref.group, ref.kind) == (GROUP, "Gateway"):
                yield Parent((ref.namespace or route.metadata.namespace, ref.name), ref, tree)


class _RuleCompiler:
    """Compiles the rules of one route, and collects the references that do not resolve."""

    def __init__(self, route: Object, cluster: Cluster) -> None:
        self.owner = f"{route.kind} {route.metadata.namespace}/{route.metadata.name}"
        self.unresolved: list[Problem] = []
        self._route = route
        self._cluster = cluster
        self._is_grpc = route.kind == "GRPCRoute"
        self._regex_count = 0

    def add_matches(self, rule_json: Json, matches: list[tuple[Rank, Match]]) -> None:
        """Append a rule's valid matches to `matches`, then raise Invalid if any was invalid.

        The caller passes the list because it needs the valid matches even after an error. A rule
        without matches gets one that accepts every request.
        """
        errors: list[Invalid] = []
        for match_json in convert_spec(rule_json.get("matches") or [{}], list[object]):
            try:
                with errors_as_invalid():
                    matches.append(self._compile_match(match_json))
            except Invalid as error:
                errors.append(error)
        if errors:
            raise errors[0]

    def _compile_match(self, match_json: object) -> tuple[Rank, Match]:
        """Compile one match, and count its regular expressions against the route's limit."""
        rank, match = grpc_match(match_json) if self._is_grpc else http_match(match_json)
        count = sum(condition.is_regex for condition in (*match.headers, *match.query))
        if match.path_type == "regex":
            count += 1
        if self._regex_count + count > REGEXES_MAX:
            raise Invalid(TOO_MANY_REGEXES)
        self._regex_count += count
        return rank, match

    def compile(self, spec: RuleSpec, matches: list[Match]) -> Rule:
        """Return a rule without its match. Raises Invalid."""
        rule = Rule(
            owner=self.owner,
            targets=tuple(map(self._resolve_backend, spec.backend_refs)),
            invalid_status=503 if self._is_grpc else 500,  # gRPC clients see UNAVAILABLE
            request_timeout_s=_timeout_s(spec.timeouts),
        )
        for filter_spec in _parse_filters(spec.filters, _FILTERS):
            rule = self._apply_filter(rule, filter_spec, matches)
        return rule

    def _apply_filter(self, rule: Rule, spec: Filter, matches: list[Match]) -> Rule:
        if spec.request_header_modifier is not None:
            return replace(rule, request_headers=_header_changes(spec.request_header_modifier))
        if spec.response_header_modifier is not None:
            return replace(rule, response_headers=_header_changes(spec.response_header_modifier))
        if spec.cors is not None:
            return replace(rule, policy=Policy(cors=_compile_cors(spec.cors)))
        if (rewrite := spec.url_rewrite) is not None:
            host = checked_host(rewrite.hostname)
            path = _path_change(rewrite.path, matches)
            return replace(rule, rewrite_host=host, rewrite_path=path)
        if (redirect_spec := spec.request_redirect) is not None:
            redirect = Redirect(
                status=redirect_spec.status_code,
                scheme=redirect_spec.scheme,
                hostname=checked_host(redirect_spec.hostname),
                port=redirect_spec.port,
                path=_path_change(redirect_spec.path, matches),
            )
            return replace(rule, redirect=redirect)
        if (mirror := spec.request_mirror) is None:
            raise Invalid(f"filter {spec.type} has no settings")
        target = self._resolve_backend(mirror.backend_ref)
        if mirror.fraction:
            fraction = mirror.fraction.numerator / max(mirror.fraction.denominator, 1)
        else:
            fraction = mirror.percent / 100
        if target.service is None:  # the mirror's backend does not resolve
            return rule
        return replace(rule, mirrors=(*rule.mirrors, (target, fraction)))

    def _resolve_backend(self, ref: BackendRef) -> Target:
        """Return a backend's target.

        If it does not resolve, record why, and leave out its Service.
        """
        target = Target(service=None, weight=max(ref.weight, 0))
        for filter_spec in _parse_filters(ref.filters, _HEADER_FILTERS):
            if filter_spec.request_header_modifier is not None:
                target = replace(
                    target, request_headers=_header_changes(filter_spec.request_header_modifier)
                )
            if filter_spec.response_header_modifier is not None:
                target = replace(
                    target, response_headers=_header_changes(filter_spec.response_header_modifier)
                )
        namespace = ref.namespace or self._route.metadata.namespace
        try:
            if (ref.group, ref.kind) != ("", "Service"):
                raise Invalid(f"backend {ref.kind} {ref.name} is not a Service", "InvalidKind")
            # A Service in another namespace needs a ReferenceGrant.
            require_grant(self._cluster, self._route, "Service", namespace, ref.name)
            port = service_port(self._cluster, namespace, ref.name, ref.port)
        except Invalid as error:
            self.unresolved.append(error.problem)
            return target
        protocol = APP_PROTOCOLS.get(port.app_protocol or "", "http")
        if self._is_grpc:
            protocol = "h2" if protocol == "https" else "h2c"
        service = ServicePortRef(namespace, ref.name, port.name)
        return replace(target, service=service, protocol=protocol)


def _parse_filters(trees: Iterable[Json], supported: tuple[str, ...]) -> Iterator[Filter]:
    for tree in trees:
        if tree.get("type") not in supported:
            supported_text = ", ".join(supported)
            raise Invalid(f"filter {tree.get('type')} is not supported here, only {supported_text}")
        yield convert_spec(tree, Filter)


def _compile_cors(spec: CorsFilter) -> Cors:
    methods = ["*"] if "*" in spec.allow_methods else spec.allow_methods
    headers = ["*"] if "*" in spec.allow_headers else spec.allow_headers
    return Cors(
        origins=tuple(map(checked_origin, spec.allow_origins)),
        methods=checked_names(methods),
        headers=checked_names(headers),
        exposed_headers=checked_names(spec.expose_headers),
        allows_credentials=spec.allow_credentials,
        max_age_s=spec.max_age,
    )


def _timeout_s(timeouts: Timeouts) -> float:
    """Return the shorter of a rule's two timeouts, or 0 for none.

    One is enough, because a request that has reached a backend is not retried.
    """
    try:
        timeouts_ns = [
            durations.parse(text) for text in (timeouts.request, timeouts.backend_request)
        ]
    except ValueError as error:
        raise Invalid(f"timeouts: {error}") from error
    return min((timeout_ns for timeout_ns in timeouts_ns if timeout_ns > 0), default=0) / 1e9


def _path_change(spec: PathModifier | None, matches: list[Match]) -> PathChange | None:
    if spec is None:
        return None
    if spec.type == "ReplaceFullPath":
        return PathChange(kind="full", value=checked_path(spec.replace_full_path or "/"))
    if any(match.path_type != "prefix" for match in matches):
        raise Invalid("ReplacePrefixMatch needs a match of type PathPrefix")
    return PathChange(kind="prefix", value=checked_path(spec.replace_prefix_match or "/"))


def _header_changes(spec: HeaderModifier) -> HeaderChanges:
    remove = tuple(map(_checked_modifiable, spec.remove))
    return HeaderChanges(
        set=_checked_headers(spec.set), add=_checked_headers(spec.add), remove=remove
    )


def _checked_headers(headers: Iterable[Header]) -> Headers:
    """Return validated (lowercase name, value) pairs. A repeated name keeps its first value."""
    first_values: dict[str, str] = {}
    for header in headers:
        if _CONTROL_CHARACTER.search(header.value):
            raise Invalid(f"the value of header {header.name!r} contains a control character")
        first_values.setdefault(_checked_modifiable(header.name), header.value.strip())
    return tuple(first_values.items())


def _checked_modifiable(name: str) -> str:
    lower = checked_header_name(name)
    if lower in _PROTECTED_HEADERS:
        hint = "; use the filter URLRewrite" if lower == "host" else ""
        raise Invalid(f"header {name} cannot be modified{hint}")
    return lower
