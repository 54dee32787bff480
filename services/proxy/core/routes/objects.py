"""The fields of Gateway API objects that we implement.

An `Object` keeps its spec as plain JSON, because the user chooses the CRDs' version and channel.
The spec is later converted to the structs below. A `Strict` struct fails on any field that is not
declared here, so no unsupported setting is silently ignored.
"""

from typing import Any, ClassVar, Final, Literal

import msgspec

from pybernetes.api.meta_v1 import LabelSelector, ObjectMeta
from pybernetes.machinery.resource import Json, Resource

GROUP: Final = "gateway.networking.k8s.io"
CONTROLLER: Final = "pybernetes.io/gateway"
ROUTE_KINDS: Final = ("HTTPRoute", "GRPCRoute", "TLSRoute")


class Object(msgspec.Struct, frozen=True):
    """An object of a Gateway API kind.

    The watching code creates a subclass for each served version, which sets `resource`.
    """

    resource: ClassVar[Resource]
    kind: str = ""
    metadata: ObjectMeta = ObjectMeta()
    spec_tree: Any = msgspec.field(name="spec", default=None)
    status_tree: Any = msgspec.field(name="status", default=None)
    """The raw status. Untyped, because an object that cannot be decoded would stop the proxy."""

    @property
    def spec(self) -> Json:
        """The spec; empty if it is missing."""
        return self.spec_tree if isinstance(self.spec_tree, dict) else {}

    @property
    def status(self) -> Json:
        """The status; empty if it is missing."""
        return self.status_tree if isinstance(self.status_tree, dict) else {}


class Strict(msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True):
    """Base class for spec structs that reject unknown fields."""


class Lenient(msgspec.Struct, frozen=True, rename="camel"):
    """Base class for spec structs that ignore unknown fields."""


class SecretRef(Strict, frozen=True):
    """A listener's certificate."""

    name: str
    group: str = ""
    kind: str = "Secret"
    namespace: str = ""


class ListenerTls(Strict, frozen=True):
    """The TLS settings of a listener."""

    mode: Literal["Terminate", "Passthrough"] = "Terminate"
    certificate_refs: tuple[SecretRef, ...] = ()
    options: dict[str, str] = {}


class GroupKind(Strict, frozen=True):
    """A kind of route."""

    kind: str
    group: str = GROUP


class Namespaces(Strict, frozen=True):
    """A selection of namespaces."""

    source: Literal["Same", "All", "Selector", "None"] = msgspec.field(name="from", default="Same")
    selector: LabelSelector | None = None


class AllowedRoutes(Strict, frozen=True):
    """The routes that may attach to a listener."""

    kinds: tuple[GroupKind, ...] = ()
    namespaces: Namespaces = Namespaces()


class ListenerSpec(Strict, frozen=True):
    """One listener of a Gateway."""

    name: str
    port: int
    protocol: str
    hostname: str = ""
    tls: ListenerTls | None = None
    allowed_routes: AllowedRoutes = AllowedRoutes()


class Address(Strict, frozen=True):
    """An address that a Gateway requests."""

    type: str = "IPAddress"
    value: str = ""


class Infrastructure(Strict, frozen=True):
    """Metadata for the Gateway's Service."""

    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}
    parameters_ref: Json | None = None


class AllowedListeners(Strict, frozen=True):
    """The ListenerSets that may attach to a Gateway."""

    namespaces: Namespaces = Namespaces(source="None")


class GatewaySpec(Strict, frozen=True):
    gateway_class_name: str = ""
    listeners: tuple[ListenerSpec, ...] = ()
    addresses: tuple[Address, ...] = ()
    infrastructure: Infrastructure = Infrastructure()
    allowed_listeners: AllowedListeners = AllowedListeners()


class ParentRef(Lenient, frozen=True):
    """A route's reference to its parent."""

    name: str
    group: str = GROUP
    kind: str = "Gateway"
    namespace: str = ""
    section_name: str = ""
    port: int = 0


class RouteSpec(Strict, frozen=True):
    """The spec of a route.

    Rules are converted separately, so an invalid one does not affect others.
    """

    parent_refs: tuple[Any, ...] = ()
    hostnames: tuple[str, ...] = ()
    rules: tuple[Json, ...] = ({},)


class Header(Strict, frozen=True):
    """A header to set or add."""

    name: str
    value: str


class HeaderModifier(Strict, frozen=True):
    """The filters RequestHeaderModifier and ResponseHeaderModifier."""

    set: tuple[Header, ...] = ()
    add: tuple[Header, ...] = ()
    remove: tuple[str, ...] = ()


class PathModifier(Strict, frozen=True):
    """The new path of a redirect or rewrite."""

    type: Literal["ReplaceFullPath", "ReplacePrefixMatch"]
    replace_full_path: str = ""
    replace_prefix_match: str = ""


class RequestRedirect(Strict, frozen=True):
    """The filter RequestRedirect."""

    scheme: Literal["", "http", "https"] = ""
    hostname: str = ""
    port: int = 0
    path: PathModifier | None = None
    status_code: Literal[301, 302, 303, 307, 308] = 302


class UrlRewrite(Strict, frozen=True):
    """The filter URLRewrite."""

    hostname: str = ""
    path: PathModifier | None = None


class BackendRef(Strict, frozen=True):
    """A backend of a rule or a mirror."""

    name: str
    group: str = ""
    kind: str = "Service"
    namespace: str = ""
    port: int = 0
    weight: int = 1
    filters: tuple[Json, ...] = ()


class Fraction(Strict, frozen=True):
    """The share of requests that is mirrored."""

    numerator: int
    denominator: int = 100


class RequestMirror(Strict, frozen=True):
    """The filter RequestMirror."""

    backend_ref: BackendRef
    percent: int = 100
    fraction: Fraction | None = None


class CorsFilter(Strict, frozen=True):
    """The filter CORS."""

    allow_origins: list[str] = []
    allow_methods: list[str] = []
    allow_headers: list[str] = []
    expose_headers: list[str] = []
    allow_credentials: bool = False
    max_age: int = 5


class Filter(Strict, frozen=True):
    """A filter; the field that `type` names is set."""

    type: str
    request_header_modifier: HeaderModifier | None = None
    response_header_modifier: HeaderModifier | None = None
    request_redirect: RequestRedirect | None = None
    url_rewrite: UrlRewrite | None = None
    request_mirror: RequestMirror | None = None
    cors: CorsFilter | None = None


class Timeouts(Strict, frozen=True):
    """The timeouts of an HTTPRoute's rule."""

    request: str = "0s"
    backend_request: str = "0s"


class RuleSpec(Strict, frozen=True):
    """A rule of any kind of route."""

    name: str = ""
    matches: tuple[Any, ...] = ()
    filters: tuple[Json, ...] = ()
    backend_refs: tuple[BackendRef, ...] = ()
    timeouts: Timeouts = Timeouts()


class NameValueMatch(Strict, frozen=True):
    """A condition on a header or query parameter."""

    name: str
    value: str
    type: Literal["Exact", "RegularExpression"] = "Exact"


class PathMatch(Strict, frozen=True):
    """A condition on the path."""

    type: Literal["Exact", "PathPrefix", "RegularExpression"] = "PathPrefix"
    value: str = "/"


class HttpMatch(Strict, frozen=True):
    """A match of an HTTPRoute."""

    path: PathMatch = PathMatch()
    method: str = ""
    headers: tuple[NameValueMatch, ...] = ()
    query_params: tuple[NameValueMatch, ...] = ()


class MethodMatch(Strict, frozen=True):
    """A condition on the gRPC service and method."""

    type: Literal["Exact", "RegularExpression"] = "Exact"
    service: str = ""
    method: str = ""


class GrpcMatch(Strict, frozen=True):
    """A match of a GRPCRoute."""

    method: MethodMatch = MethodMatch()
    headers: tuple[NameValueMatch, ...] = ()


class GrantEntry(Lenient, frozen=True):
    """An entry of a ReferenceGrant's `from` or `to`."""

    group: str
    kind: str
    namespace: str = ""
    name: str = ""


class GrantSpec(Strict, frozen=True):
    sources: tuple[GrantEntry, ...] = msgspec.field(name="from")
    to: tuple[GrantEntry, ...]
