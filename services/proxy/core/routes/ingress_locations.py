"""Computes the locations that ingress-nginx would write for each host.

The Ingress API and ingress-nginx disagree on some requests. The gateway follows the API, except
that a protected location gets every request that ingress-nginx would give it.

Source: ingress-nginx's controller.go, location.go and nginx.tmpl.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from pybernetes.api.networking_v1 import HTTPIngressPath

from ..gateway.model import Match, Rule
from . import ingress_paths
from .references import Age

Backend = tuple[str, str, int | str]
"""The namespace, name and port of a Service."""

_ANY_PATH: Final = Match()


class Entry(NamedTuple):
    """One path of one host."""

    host: str
    rank: tuple[int, int]
    """Lower ranks are tried first."""
    over_http: Rule
    over_https: Rule
    is_implied: bool = False
    """The Ingress does not name this host and path, so being overridden is not a conflict."""
    path: HTTPIngressPath | None = None
    redirects_with_tls: bool = False
    """HTTP redirects to HTTPS if any Ingress lists the host under `tls`."""


class Location(NamedTuple):
    """A path as ingress-nginx sees it. To it, `ImplementationSpecific` means `Prefix`."""

    entry: Entry
    path: str = "/"
    is_exact: bool = False
    backend: Backend | None = None
    enables_regex: bool = False
    is_valid_regex: bool = True

    @property
    def is_protected(self) -> bool:
        return self.entry.over_https.is_protected


class Claims(NamedTuple):
    """What one Ingress contributes to the locations of its hosts."""

    age: Age
    is_canary: bool = False
    backends: tuple[Backend, ...] = ()
    locations: tuple[Location, ...] = ()
    roots: tuple[Location, ...] = ()
    """For each host, what gets the other requests if this is the host's oldest Ingress."""
    has_rules: bool = True


def in_nginx_order(ages: Iterable[Age]) -> list[Age]:
    """Sort by age. Within one second, ingress-nginx takes the last name for the oldest."""
    by_name = sorted(ages, key=lambda each: f"{each[1]}/{each[2]}", reverse=True)
    return sorted(by_name, key=lambda each: each[0])


def by_host(ingresses: Iterable[Claims]) -> dict[str, list[Location]]:
    """Return the locations of each host, for Ingresses in the order of `in_nginx_order`."""
    ingresses = [*ingresses]
    hosts = dict[str, list[Location]]()
    for ingress in (each for each in ingresses if not each.is_canary):
        for root in ingress.roots:
            if root.entry.host or not ingress.has_rules:
                hosts.setdefault(root.entry.host, [root])
    is_canary: dict[Backend | None, bool] = {}
    first: dict[tuple[str, str], Location] = {}
    if "" in hosts:  # no rule replaces the default backend of an Ingress without rules
        first["", "/"] = hosts[""][0]
    for ingress in ingresses:
        # The oldest Ingress that names a Service decides whether its paths are those of a canary.
        for backend in ingress.backends:
            is_canary.setdefault(backend, ingress.is_canary)
        for location in (x for x in ingress.locations if not is_canary.get(x.backend, True)):
            host = location.entry.host if location.entry.host in hosts else ""
            locations = hosts.setdefault(host, [_NOT_FOUND])
            if location.path == "/" and not location.is_exact:
                if first.setdefault((host, "/"), location) is location:
                    locations[0] = location
            elif location.path == "/":
                if first.setdefault((host, "= /"), location) is location or location.enables_regex:
                    locations.append(location)
            else:
                rival = first.setdefault((host, location.path), location)
                if rival is location or rival.is_exact != location.is_exact:
                    locations.append(location)
    return hosts


def in_match_order(locations: list[Location]) -> Iterator[tuple[Location, Match]]:
    """Yield a host's locations as nginx tries them. An invalid expression has its literal start."""
    if not any(each.enables_regex for each in locations):
        for each in sorted(locations, key=lambda x: (not x.is_exact, -len(x.path.rstrip("/")))):
            yield each, Match(path=each.path, path_type="exact" if each.is_exact else "prefix")
        return
    exact = {each.path for each in locations if each.is_exact}
    for each in sorted(locations, key=lambda x: (len(x.path.encode()), x.path), reverse=True):
        text = each.path
        if text in exact and not (each.is_exact or each.enables_regex or text.endswith("/")):
            text += "/"
        if text == "/":
            yield each, _ANY_PATH
        elif each.is_valid_regex:
            # only the first alternative is anchored
            pattern = f"(?i)(?s:.*?)(?:^{text})" if "|" in text else f"(?i){text}"
            yield each, Match(path=pattern, path_type="regex")
        elif each.is_protected:
            yield each, ingress_paths.stem(each.path)


def aliases_by_name(hosts: Mapping[str, Iterable[str]]) -> dict[str, str]:
    """Return the host that gets each alias: the first in nginx's configuration."""
    last_first = sorted(hosts, key=lambda each: each or "_", reverse=True)
    return {alias: host for host in last_first for alias in hosts[host]}


_NOT_FOUND: Final = Location(Entry("", (0, 0), Rule(owner=""), Rule(owner="")))
