"""Turns the paths that the Ingresses have on one host into the gateway's ordered rules.

A protected host gets two lists, and the gateway checks both: a rule for each `Entry`, and a rule
for each `Location`. `ingress_locations` says why. Any other host gets only the first list.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final, NamedTuple

from pybernetes.primitives.dataclass import dataclass

from ..gateway.model import Canary, Match, Policy, Rule
from ..gateway.routing import matches_location
from . import ingress_locations
from .ingress_compiled import Compiled, Report, to_https
from .ingress_locations import DEFAULT_HOST, Entry, Location
from .ingress_paths import Tier

_TLS_PROTOCOLS: Final = ("https", "h2")


class RulePair(NamedTuple):
    """The rules for one path. The one for HTTP may be just a redirect to HTTPS."""

    over_http: Rule
    over_https: Rule


class PathKey(NamedTuple):
    """Identifies a path in the spec of an Ingress, within one host."""

    owner: str
    path: str
    """Empty for an entry that has no path in the spec, such as a default backend."""
    path_type: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class HostRules:
    """Builds the rules of one host, after the conflicts between its Ingresses are resolved."""

    name: str
    display_name: str
    entries: dict[tuple[Tier, Match], Entry]
    """`build` adds the entries that match as regexes."""
    locations: list[Location]
    canaries: dict[PathKey, Canary]
    """By the path from which each takes a share of the requests."""
    canary_owners: set[str]
    """The host's canary Ingresses."""
    is_protected: bool
    has_tls: bool
    tls_backends_closed_by: Compiled | None
    """An Ingress with an unsupported annotation that restricts the paths with an HTTPS backend."""
    report: Report

    def build(self) -> tuple[list[RulePair], list[RulePair]]:
        """Return the rules for the entries, and those for the locations."""
        self._add_regex_entries()
        ranked = sorted(self.entries.values(), key=lambda entry: entry.rank)
        entry_rules = [self._apply_host_settings(entry) for entry in ranked]
        if not self.is_protected:
            return entry_rules, []
        location_rules = list(self._location_rules(ranked))
        self._report_entries_with_equal_locations(ranked)
        return entry_rules, location_rules

    def _add_regex_entries(self) -> None:
        """If one path of the host is a regex, let its prefix paths match as regexes too."""
        if not any(location.enables_regex for location in self.locations):
            return
        served_paths = {path_key(entry) for entry in self.entries.values()}
        for location in self.locations:
            if location.enables_regex or location.is_exact or location.path == "/":
                continue
            entry = location.entry
            if location.is_valid_regex and path_key(entry) in served_paths:
                match = Match(path=f"(?i){location.path}", path_type="regex")
                self.entries.setdefault((entry.rank.tier, match), _with_match(entry, match))

    def _location_rules(self, ranked: list[Entry]) -> Iterator[RulePair]:
        """Yield the rules of a protected host in the order in which nginx would try them."""
        for entry in ranked:
            if entry.rank.tier == Tier.APP_ROOT:  # the app-root redirect precedes all locations
                yield self._apply_host_settings(entry)
        preceding: list[tuple[Location, Match]] = []
        for location, match in ingress_locations.in_match_order(self.locations):
            entry = _with_match(location.entry, match)
            if location.is_protected and entry.owner in self.canary_owners:
                entry = _closed_entry(entry, 403)
            elif match.path_type == "regex" and not location.is_valid_regex:
                entry = _closed_entry(entry, entry.over_https.status or 503)
                if not location.enables_regex:
                    self._report_forced_regex(location)
            if location.is_exact and match.path_type != "exact":
                # As a regex, an exact path has lost its precedence over other locations.
                self._report_if_shadowed(location.entry, _first_match(preceding, location.path))
            preceding.append((location, match))
            yield self._apply_host_settings(entry)
        if not preceding:  # the gateway recognizes a protected host by its locations
            yield RulePair(over_http=Rule(owner=""), over_https=Rule(owner=""))

    def _apply_host_settings(self, entry: Entry) -> RulePair:
        """Return an entry's rules, changed by what the host's other Ingresses ask for."""
        closed_by = self.tls_backends_closed_by
        targets = entry.over_https.targets
        if closed_by and any(target.protocol in _TLS_PROTOCOLS for target in targets):
            text = closed_message(self.display_name, closed_by, closed_by.closes_tls_backends)
            self.report(entry.owner, "HostClosed", text)
            entry = _closed_entry(entry, 403)
        http = entry.over_http
        https = entry.over_https
        canary = self.canaries.get(path_key(entry)) if self.canaries else None
        if canary and https.targets:
            https = replace(https, policy=replace(https.policy or Policy(), canary=canary))
            if http.targets:  # HTTP is forwarded too, so it gets the same canary
                http = https
        is_named_tls_host = self.has_tls and self.name != DEFAULT_HOST
        if is_named_tls_host and entry.redirects_with_tls and not https.status:
            http = to_https(https)
        return RulePair(http, https)

    def _report_entries_with_equal_locations(self, entries: list[Entry]) -> None:
        """Report each entry whose path is also a protected location of another Ingress."""
        first_locations = {  # reversed, so that the first location of each path wins
            (location.path, location.is_exact): location for location in reversed(self.locations)
        }
        for entry in entries:
            if entry.path:
                key = path_key(entry)
                location = first_locations.get((key.path, key.path_type == "Exact"))
                self._report_if_shadowed(entry, location)

    def _report_if_shadowed(self, entry: Entry, winner: Location | None) -> None:
        """Report a conflict if the location that wins an entry's path protects another Ingress."""
        if winner and winner.is_protected and winner.entry.owner != entry.owner:
            subject = f"{self.display_name}{path_key(entry).path}"
            protected_path = f"the protected path {winner.path} of {winner.entry.owner}"
            self.report(entry.owner, "Conflict", f"{subject} is served by {protected_path}")

    def _report_forced_regex(self, location: Location) -> None:
        cause = f"another Ingress makes all paths of {self.display_name} regular expressions"
        text = f"path {location.path!r} gets 503: {cause}"
        self.report(location.entry.owner, "InvalidPath", text)


def closed_message(display_name: str, closed_by: Compiled, annotation: str) -> str:
    """Return the text that tells an Ingress why its requests get 403."""
    cause = f'the unsupported annotation "{annotation}" of {closed_by.owner} applies to the host'
    return f"requests for {display_name} get 403: {cause}"


def _first_match(locations: list[tuple[Location, Match]], path: str) -> Location | None:
    return next((location for location, match in locations if matches_location(match, path)), None)


def path_key(entry: Entry) -> PathKey:
    if entry.path is None:
        return PathKey(entry.owner, path="", path_type=None)
    return PathKey(entry.owner, entry.path.path or "/", entry.path.path_type)


def _with_match(entry: Entry, match: Match) -> Entry:
    return entry._replace(
        over_http=replace(entry.over_http, match=match),
        over_https=replace(entry.over_https, match=match),
    )


def _closed_entry(entry: Entry, status: int) -> Entry:
    """Return an entry that responds to the same requests with an error status."""
    rule = entry.over_https
    closed = Rule(owner=rule.owner, match=rule.match, status=status, is_protected=True)
    return entry._replace(over_http=closed, over_https=closed)
