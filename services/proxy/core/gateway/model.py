"""The routing model that Ingress and Gateway API objects compile to, and the gateway serves.

A request descends from `Port` through `Listener`, `VirtualHost` and `Rule` to a `Target`. The model
names Services, not endpoints, so a rollout does not change it. Host names are lower case.
"""

from collections.abc import Mapping
from ipaddress import IPv4Network, IPv6Network
from typing import Literal, NamedTuple

from pybernetes.primitives.dataclass import dataclass

from ..table import Backend

Headers = tuple[tuple[str, str], ...]


class ServicePortRef(NamedTuple):
    """A port of a Service, by the name that its EndpointSlices give it."""

    namespace: str
    name: str
    port_name: str


class ExternalRef(NamedTuple):
    """A host outside the cluster.

    A rule with such a target always has a `Policy`, because the name is resolved in that stage.
    """

    host: str
    port: int


@dataclass(frozen=True, slots=True, kw_only=True)
class HeaderChanges:
    """Changes to the headers of a request or response."""

    set: Headers = ()
    add: Headers = ()
    remove: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """One weighted backend of a rule."""

    service: ServicePortRef | ExternalRef | None
    """The destination; None if the reference is invalid: requests get `Rule.invalid_status`."""
    weight: int = 1
    protocol: Literal["http", "https", "h2c", "h2"] = "http"
    """Certificates of `https` and `h2` backends are not verified, as in ingress-nginx."""
    request_headers: HeaderChanges | None = None
    response_headers: HeaderChanges | None = None
    preferred: Backend | None = None
    """The endpoint to try first; set for one request, by cookie affinity."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ValueMatch:
    """A condition on a header or query parameter."""

    name: str
    value: str
    is_regex: bool = False
    """Whether the value is an RE2 regex, which must match the whole value."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Match:
    """Conditions on a request; all must hold."""

    path: str = "/"
    path_type: Literal["exact", "prefix", "string", "regex"] = "prefix"
    """How `path` is compared.

    The `prefix` /a matches /a/b but not /ab. The `string` /a matches both. A `regex` (RE2) must
    match at the start of the path.
    """
    method: str = ""
    headers: tuple[ValueMatch, ...] = ()
    query: tuple[ValueMatch, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class PathChange:
    """A new path, for a rewrite or a redirect."""

    kind: Literal["full", "prefix", "template"]
    """`prefix` replaces the matched prefix. A `template` has $1 to $9 for the regex's groups."""
    value: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Redirect:
    """A redirect. Empty parts come from the request; an unset port follows Gateway API's rules."""

    status: int = 302
    scheme: str = ""
    hostname: str = ""
    port: int = 0
    path: PathChange | None = None
    location: str = ""
    """A complete redirect URL, which overrides the other fields. It may have nginx variables."""


class BasicAuth(NamedTuple):
    """The password hashes of an htpasswd file."""

    realm: str
    users: Mapping[bytes, bytes]


@dataclass(frozen=True, slots=True, kw_only=True)
class ExternalAuth:
    """A server that is asked about each request. URLs and header values have nginx variables."""

    target: Target | None
    """None if the gateway itself serves the URL."""
    authority: str
    path: str
    method: str = "GET"
    signin: str = ""
    """The URL that a 401 redirects to."""
    request_headers: Headers = ()
    response_headers: tuple[str, ...] = ()
    """The headers that are copied from the auth server's response to the backend's request."""
    always_sets_cookie: bool = False
    """Whether the client gets the auth server's cookies even if the request does not succeed."""


class Access(NamedTuple):
    """Who may send requests."""

    allowed: tuple[IPv4Network | IPv6Network, ...] = ()
    denied: tuple[IPv4Network | IPv6Network, ...] = ()
    basic: BasicAuth | None = None
    external: ExternalAuth | None = None
    satisfies_any: bool = False
    """Whether one of the allow list, basic auth and external auth is enough."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Cors:
    """The cross-origin requests that browsers may send."""

    origins: tuple[str, ...]
    methods: str
    headers: str
    exposed_headers: str
    allows_credentials: bool
    max_age_s: int
    is_nginx: bool = False
    """Whether wildcards and preflights are those of ingress-nginx, not of Gateway API."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Canary:
    """An alternative backend, and which requests it gets.

    The header decides first, and then the cookie. Of the remaining requests, the canary gets the
    fraction `share`.
    """

    target: Target
    header: str = ""
    header_value: str = ""
    header_pattern: str = ""
    cookie: str = ""
    share: float = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Affinity:
    """The cookie that keeps a client on one endpoint."""

    name: str
    salt: str
    """Hashed with an endpoint's address, which the cookie must not reveal."""
    attributes: tuple[str, ...] = ()
    expires_s: int = 0
    is_secure: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Policy:
    """The optional steps before a request is forwarded. Most rules have no policy."""

    cors: Cors | None = None
    access: Access | None = None
    canary: Canary | None = None
    affinity: Affinity | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Rule:
    """The action for matching requests: a fixed status, a redirect, or forwarding."""

    owner: str
    """The object that defines the rule, such as `Ingress default/shop`, for logs and metrics."""
    match: Match = Match()
    status: int = 0
    """A fixed response status, set if the route is closed or invalid."""
    is_protected: bool = False
    """Whether access is restricted, so that every spelling of the path must get this rule."""
    is_default: bool = False
    """Whether it is an Ingress's default backend, which never gets an auth request."""
    policy: Policy | None = None
    redirect: Redirect | None = None
    targets: tuple[Target, ...] = ()
    invalid_status: int = 500
    """The status for an invalid target, or if no target has a weight.

    A Service without endpoints gets 503.
    """
    rewrite_host: str = ""
    rewrite_path: PathChange | None = None
    request_headers: HeaderChanges | None = None
    response_headers: HeaderChanges | None = None
    mirrors: tuple[tuple[Target, float], ...] = ()
    """Backends that get a copy of this fraction of the requests."""
    body_bytes_max: int = 0
    """Larger request bodies get 413. Zero means no limit, here and in the timeouts."""
    request_timeout_s: float = 0
    """The timeout of the whole request and response."""
    connect_timeout_s: float = 5
    read_timeout_s: float = 0
    send_timeout_s: float = 0
    """The longest pause while reading from, or writing to, the backend."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Certificate:
    """A certificate chain and its key, in PEM; known to be valid and to belong together."""

    chain: bytes
    key: bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class VirtualHost:
    """The rules of one host name, in order of precedence: the first match wins."""

    hostname: str
    """A name, `*.suffix`, or empty for any host."""
    rules: tuple[Rule, ...] = ()
    locations: tuple[Rule, ...] = ()
    """The rules as ingress-nginx would match them, against the percent-decoded path.

    They are set only if an Ingress restricts access. If the first matching location `is_protected`,
    it has priority over `rules`. A request for a host that has locations never falls through to a
    less specific host.
    """
    is_one_label: bool = False
    """The `*` stands for exactly one label (Ingress), not for one or more (Gateway API)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Listener:
    """The part of a port that serves one host name, selected by SNI, or by Host without TLS.

    A request goes to the most specific of its virtual hosts that has a matching rule; else 404.
    """

    hostname: str = ""
    """Same syntax as `VirtualHost.hostname`. The port's most specific listener gets the request."""
    hosts: tuple[VirtualHost, ...] = ()
    certificates: tuple[tuple[str, Certificate], ...] = ()
    """By SNI host name, which may be a wildcard; the empty name is the default."""
    passthrough: tuple[tuple[str, tuple[Target, ...]], ...] = ()
    """By SNI host name: backends that get the TCP stream (TLSRoute). If the listener has
    certificates, TLS is terminated first."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Port:
    """One TCP port of a Gateway, or of the Ingress controller."""

    owner: str
    number: int
    """The port that clients of the Service use."""
    addresses: tuple[tuple[str, int], ...]
    """The addresses to listen on."""
    is_for_pods: bool = False
    """Where pods have their own network namespace, do not listen in the host's as well."""
    is_tls: bool = False
    listeners: tuple[Listener, ...] = ()
