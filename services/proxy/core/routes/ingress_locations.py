"""Computes the `location` blocks that ingress-nginx would write for each host.

The Ingress API and ingress-nginx disagree on which path some requests match. The gateway follows
the API, with one exception, so that an Ingress written for ingress-nginx stays safe: a protected
location gets every request that ingress-nginx would give it.

`by_host` merges the paths of all Ingresses into a list of locations for each host, and
`in_match_order` sorts such a list as nginx would try it.

Source: ingress-nginx's controller.go, location.go and nginx.tmpl.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from pybernetes.api.networking_v1 import HTTPIngressPath

from ..gateway.model import Match, Rule
from . import ingress_paths
from .ingress_paths import Rank, Tier
from .references import Age

Backend = tuple[str, str, int | str]
"""The namespace, name and port of a Service."""

DEFAULT_HOST: Final = ""
"""The host of the rules that name none. It gets the requests for unknown hosts."""

_ANY_PATH: Final = Match()
_EXACT_ROOT: Final = "= /"
"""nginx's notation for the exact path "/", as opposed to the prefix "/"."""


class Entry(NamedTuple):
    """One path of one host, with its rules for HTTP and for HTTPS."""

    host: str
    rank: Rank
    """The sort key among the entries of one host: the gateway tries lower ranks first."""
    over_http: Rule
    over_https: Rule
    is_implied: bool = False
    """The Ingress does not name this host and path, so being overridden is not a conflict."""
    path: HTTPIngressPath | None = None
    """The path in the spec; None for a default backend, and for a redirect by annotation."""
    redirects_with_tls: bool = False
    """HTTP redirects to HTTPS if any Ingress lists the host under `tls`."""

    @property
    def owner(self) -> str:
        """The Ingress that defines the entry, such as `Ingress default/shop`."""
        return self.over_https.owner


class Location(NamedTuple):
    """A path as ingress-nginx sees it. To it, `ImplementationSpecific` means `Prefix`."""

    entry: Entry
    path: str = "/"
    is_exact: bool = False
    backend: Backend | None = None
    enables_regex: bool = False
    """Whether it turns all paths of its host into regular expressions."""
    is_valid_regex: bool = True

    @property
    def is_protected(self) -> bool:
        return self.entry.over_https.is_protected


_NOT_FOUND: Final = Location(
    Entry(DEFAULT_HOST, Rank(Tier.EXACT_PATH), over_http=Rule(owner=""), over_https=Rule(owner=""))
)
"""The default host's root location until an Ingress provides one."""


class NginxView(NamedTuple):
    """One Ingress as ingress-nginx sees it: what it contributes to the locations of its hosts."""

    age: Age
    """The creation time, namespace and name of the Ingress."""
    is_canary: bool = False
    backends: tuple[Backend, ...] = ()
    locations: tuple[Location, ...] = ()
    roots: tuple[Location, ...] = ()
    """For each host, the location for unmatched requests if this is the host's oldest Ingress."""
    has_rules: bool = True


def in_nginx_order(ages: Iterable[Age]) -> list[Age]:
    """Sort the oldest first. Those created in the same second are in reverse order of name."""
    by_name = sorted(ages, key=lambda age: f"{age.namespace}/{age.name}", reverse=True)
    return sorted(by_name, key=lambda age: age.created_s)


def by_host(ingresses: list[NginxView]) -> dict[str, list[Location]]:
    """Return the locations of each host, for Ingresses in the order of `in_nginx_order`.

    A host's first location is its root, the prefix "/". Of two equal paths, the older one wins.
    """
    # Each host starts with the root of its oldest Ingress. The default host takes its root only
    # from an Ingress that has no rules, just a default backend.
    locations_by_host: dict[str, list[Location]] = {}
    for ingress in ingresses:
        if ingress.is_canary:
            continue
        for root in ingress.roots:
            if root.entry.host != DEFAULT_HOST or not ingress.has_rules:
                locations_by_host.setdefault(root.entry.host, [root])

    # Then the paths are added. An exact path and a prefix of the same text do not conflict, and the
    # oldest prefix "/" replaces the root.
    oldest_by_path: dict[tuple[str, str], Location] = {}  # by host and path
    if (
        DEFAULT_HOST in locations_by_host
    ):  # no rule replaces the default backend of an Ingress without rules
        oldest_by_path[DEFAULT_HOST, "/"] = locations_by_host[DEFAULT_HOST][0]
    for location in _non_canary_locations(ingresses):
        host = location.entry.host if location.entry.host in locations_by_host else DEFAULT_HOST
        locations = locations_by_host.setdefault(host, [_NOT_FOUND])
        if location.path != "/":
            oldest = oldest_by_path.setdefault((host, location.path), location)
            if oldest is location or oldest.is_exact != location.is_exact:
                locations.append(location)
        elif location.is_exact:
            oldest = oldest_by_path.setdefault((host, _EXACT_ROOT), location)
            if oldest is location or location.enables_regex:
                locations.append(location)
        else:
            oldest = oldest_by_path.setdefault((host, "/"), location)
            if oldest is location:
                locations[0] = location
    return locations_by_host


def _non_canary_locations(ingresses: list[NginxView]) -> Iterator[Location]:
    """Yield the locations that lead to a Service, unless that Service is a canary.

    The oldest Ingress that names a Service decides whether it is one.
    """
    is_canary_backend: dict[Backend, bool] = {}
    for ingress in ingresses:
        for backend in ingress.backends:
            is_canary_backend.setdefault(backend, ingress.is_canary)
        for location in ingress.locations:
            if location.backend is not None and not is_canary_backend[location.backend]:
                yield location


def in_match_order(locations: list[Location]) -> Iterator[tuple[Location, Match]]:
    """Yield a host's locations with their matches, in the order in which nginx tries them."""
    if any(location.enables_regex for location in locations):
        return _as_regexes(locations)
    return _as_literals(locations)


def _as_literals(locations: list[Location]) -> Iterator[tuple[Location, Match]]:
    """Yield the exact locations, and then the prefixes, longest first."""

    def precedence(location: Location) -> tuple[bool, int]:
        return not location.is_exact, -len(location.path.rstrip("/"))

    for location in sorted(locations, key=precedence):
        match = Match(path=location.path, path_type="exact" if location.is_exact else "prefix")
        yield location, match


def _as_regexes(locations: list[Location]) -> Iterator[tuple[Location, Match]]:
    """Yield the locations as regexes that ignore case, longest first.

    An invalid regex is left out, unless it is protected: then its literal start is matched.
    """

    def length_and_text(location: Location) -> tuple[int, str]:
        return len(location.path.encode()), location.path

    exact_paths = {location.path for location in locations if location.is_exact}
    for location in sorted(locations, key=length_and_text, reverse=True):
        path = location.path
        is_plain_prefix = not location.is_exact and not location.enables_regex
        if is_plain_prefix and path in exact_paths and not path.endswith("/"):
            path += "/"  # the path itself is left to the exact location
        if path == "/":
            yield location, _ANY_PATH
        elif location.is_valid_regex:
            # nginx searches the path for `^a|b`, in which only the first alternative is anchored.
            # Our patterns match from the start, so `(?s:.*?)` lets the other alternatives begin
            # anywhere.
            pattern = f"(?i)(?s:.*?)(?:^{path})" if "|" in path else f"(?i){path}"
            yield location, Match(path=pattern, path_type="regex")
        elif location.is_protected:
            yield location, ingress_paths.stem(location.path)


def host_by_alias(aliases_by_host: Mapping[str, Iterable[str]]) -> dict[str, str]:
    """Return the host that gets each alias: the first to claim it in nginx's configuration.

    That configuration lists hosts by name, and calls the default host "_".
    """
    last_host_first = sorted(aliases_by_host, key=lambda host: host or "_", reverse=True)
    # Later items overwrite earlier ones, so the first host by name wins.
    return {alias: host for host in last_host_first for alias in aliases_by_host[host]}
