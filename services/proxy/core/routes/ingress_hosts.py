"""Combines the Ingresses of each host, and applies what ingress-nginx applies to a whole host.

`ingress.merge` calls `combine` with Ingresses that were compiled one by one. The terms are:

- An *owner* is an Ingress's name in messages, such as `Ingress default/shop`.
- An *entry* is one path of one host, with a rule for HTTP and one for HTTPS. The former may be just
  a redirect, so the code inspects `over_https`. If two entries are equal, the older Ingress wins.
  An entry is *implied* if its Ingress does not name that host and path; losing is then no conflict.
- A *rule* forwards to its `targets`, redirects, or responds with a fixed `status`. It `is_default`
  if it comes from a default backend.
- A *tier* is a kind of entry, such as exact paths or default backends. Tiers are tried in order.
- A *location* is a path as ingress-nginx would match it: one `location` block of nginx.
- A *canary* Ingress takes a share of the requests for a path of another, its *main* Ingress.
- A host is *protected* if one of its Ingresses restricts access. The gateway then checks its
  locations too, and passes none of its requests on to another host. Only its oldest Ingress
  provides a default backend.
- A host or path is *closed*, and responds with an error, if we cannot enforce its restriction.

Several Ingresses can name one host, and one must not open a way around another's restriction. If
Ingress A requires a password for shop.example/admin, and B serves shop.example/ without one, then
A is the host's *protector*. Each `Host` is built in three steps:

1. `__init__` finds what applies to the whole host: TLS, a protector, and whether it is closed.
2. `add` collects each Ingress's entries, resolves conflicts, and attaches the canaries.
3. `finish` turns the entries into ordered rules, once for HTTP and once for HTTPS.

DEFAULT_HOST, whose name is empty, serves the requests for unknown hosts.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from typing import Final, NamedTuple

from pybernetes.primitives.dataclass import dataclass

from ..gateway.model import (
    Canary,
    Certificate,
    Match,
    Policy,
    Redirect,
    Rule,
    ServicePortRef,
    Target,
    VirtualHost,
)
from ..gateway.routing import matches_location
from . import ingress_locations
from .ingress_locations import DEFAULT_HOST, Entry, Location, NginxView
from .ingress_paths import Tier
from .references import Age, Problem

Report = Callable[[str, str, str], None]
"""Records a problem, given the owner of a rule, a reason and a message."""

_TO_HTTPS: Final = Redirect(status=308, scheme="https")
_TLS_PROTOCOLS: Final = ("https", "h2")


@dataclass(frozen=True, slots=True, kw_only=True)
class Compiled:
    """The rules, certificates and problems of one Ingress."""

    owner: str
    nginx_view: NginxView  # its age and locations
    hosts: tuple[str, ...]
    entries: tuple[Entry, ...]
    problems: tuple[Problem, ...] = ()
    certificates: tuple[tuple[str, Certificate], ...] = ()
    is_protected: bool = False
    is_canary: bool = False
    canary: Canary | None = None
    """None if the Ingress is no canary, or an invalid one."""
    passthrough: tuple[tuple[str, Target], ...] = ()
    """The hosts whose TLS connections go to a backend."""
    tls_hosts: tuple[str, ...] = ()
    aliases: tuple[str, ...] = ()
    closes_hosts: str = ""
    """The key of an unsupported annotation that restricts all paths of the hosts, or ""."""
    closes_tls_backends: str = ""
    """Like `closes_hosts`, for an annotation that restricts only paths with an HTTPS backend."""

    @property
    def age(self) -> Age:
        return self.nginx_view.age  # a sort key: creation time, namespace and name


class ServedHost(NamedTuple):
    """One host name as the HTTP port and the HTTPS port serve it."""

    over_http: VirtualHost
    over_https: VirtualHost


class _PathKey(NamedTuple):
    """Identifies a path in the spec of an Ingress, within one host."""

    owner: str
    path: str
    """Empty for an entry that has no path in the spec, such as a default backend."""
    path_type: str | None


_RulePair = tuple[Rule, Rule]  # for HTTP, and for HTTPS


def to_https(rule: Rule) -> Rule:
    """Return a rule that redirects the same requests to HTTPS."""
    return Rule(
        owner=rule.owner, match=rule.match, is_protected=rule.is_protected, redirect=_TO_HTTPS
    )


def combine(
    ingresses: Iterable[Compiled], report: Report, cache: dict[str, "Host"]
) -> tuple[list[ServedHost], dict[str, str]]:
    """Return all hosts and aliases to serve, and the name of the host behind each alias.

    `cache` is updated: a host from the last call is kept if its inputs are equal.
    """
    by_age = {ingress.age: ingress for ingress in ingresses}
    ordered = [by_age[age] for age in ingress_locations.in_nginx_order(by_age)]
    current_hosts = _update_hosts(cache, ordered, report)
    for host in current_hosts:
        for owner, reason, message in host.problems:
            report(owner, reason, message)
    served = {host.name: host.served for host in current_hosts if host.served}
    host_by_alias = _assign_aliases({name: cache[name] for name in served}, report)
    for alias, name in host_by_alias.items():
        http, https = served[name]
        served[alias] = ServedHost(replace(http, hostname=alias), replace(https, hostname=alias))
    return list(served.values()), host_by_alias


class _GroupedByHost(NamedTuple):
    """What the Ingresses contribute, grouped by host name."""

    ingresses_by_host: dict[str, list[Compiled]]
    entries_by_host_and_owner: dict[tuple[str, str], list[Entry]]
    orphan_canaries: list[Compiled]
    """The canaries that name a host which no main Ingress has."""


def _group_by_host(
    ingresses: list[Compiled], locations: dict[str, list[Location]]
) -> _GroupedByHost:
    ingresses_by_host: dict[str, list[Compiled]] = {}
    entries_by_host_and_owner: dict[tuple[str, str], list[Entry]] = {}
    orphan_canaries: list[Compiled] = []
    for ingress in ingresses:
        for entry in ingress.entries:
            entries_by_host_and_owner.setdefault((entry.host, ingress.owner), []).append(entry)
        names = [*ingress.hosts, *(entry.host for entry in ingress.entries)]
        if ingress.nginx_view.is_canary and any(name not in locations for name in ingress.hosts):
            # ingress-nginx applies the annotations of such a canary to the default host.
            orphan_canaries.append(ingress)
            names.append(DEFAULT_HOST)
        for name in dict.fromkeys(names):
            ingresses_by_host.setdefault(name, []).append(ingress)
    return _GroupedByHost(ingresses_by_host, entries_by_host_and_owner, orphan_canaries)


def _update_hosts(
    hosts: dict[str, "Host"], ingresses: list[Compiled], report: Report
) -> list["Host"]:
    """Bring `hosts` up to date; return them in the order in which the Ingresses name them."""
    locations = ingress_locations.by_host([ingress.nginx_view for ingress in ingresses])
    grouped = _group_by_host(ingresses, locations)
    ingresses_by_host, entries_by_host_and_owner, orphan_canaries = grouped
    for name in hosts.keys() - ingresses_by_host.keys():
        del hosts[name]
    protector_by_namespace = {
        ingress.age.namespace: ingress.owner for ingress in ingresses if ingress.is_protected
    }
    # The default host depends on all others, so it is built every time, and last: in reverse order,
    # its empty name comes at the end.
    for name in sorted(ingresses_by_host, reverse=True):
        is_default = name == DEFAULT_HOST
        inputs = ingresses_by_host[name], locations.get(name, [])
        if not is_default and name in hosts and hosts[name].inputs == inputs:
            continue
        host = Host(name, *inputs, orphan_canaries=orphan_canaries if is_default else [])
        hosts[name] = host
        for ingress in host.ingresses:
            entries = entries_by_host_and_owner.get((name, ingress.owner), [])
            if is_default and ingress.nginx_view.has_rules:
                entries = _entries_for_unknown_hosts(
                    ingress, entries, hosts, protector_by_namespace, report
                )
            host.add(ingress, entries)
        host.finish()
    return [hosts[name] for name in ingresses_by_host]


def _entries_for_unknown_hosts(
    ingress: Compiled,
    entries: list[Entry],
    hosts: dict[str, "Host"],
    protector_by_namespace: dict[str, str],
    report: Report,
) -> list[Entry]:
    """Return the entries, except a default backend that might lead to protected pods.

    Differs: in ingress-nginx, a default backend serves unknown hosts only if its Ingress has no
    rules.
    """
    safe_entries = []
    for entry in entries:
        if entry.over_https.is_default and not ingress.is_canary:
            # Look for a protected Ingress on the same hosts, or in any namespace involved.
            namespaces = [ingress.age.namespace]
            for target in entry.over_https.targets:
                if isinstance(target.service, ServicePortRef):
                    namespaces.append(target.service.namespace)
            protectors = [hosts[name].protector for name in (*ingress.hosts, DEFAULT_HOST)]
            protectors.extend(protector_by_namespace.get(namespace, "") for namespace in namespaces)
            if protector := next(filter(None, protectors), ""):
                text = f"the defaultBackend does not serve unknown hosts: {protector} is protected"
                report(ingress.owner, "DefaultBackendLimited", text)
                continue
        safe_entries.append(entry)
    return safe_entries


def _assign_aliases(served_hosts: dict[str, "Host"], report: Report) -> dict[str, str]:
    """Return the host that gets each server-alias. A served host's name cannot be an alias."""
    requested = {name: host.aliases for name, host in served_hosts.items() if host.aliases}
    host_by_alias = {
        alias: name
        for alias, name in ingress_locations.host_by_alias(requested).items()
        if alias not in served_hosts
    }
    for name, aliases in requested.items():
        for alias, owner in aliases.items():
            winner = host_by_alias.get(alias, alias)  # an unassigned alias is a host's own name
            if winner != name:
                report(owner, "Conflict", f"the server-alias {alias} belongs to another host")
    return host_by_alias


class Host:
    """Builds the rules of one host name: call `add` for each of `ingresses`, then `finish`."""

    def __init__(
        self,
        name: str,
        ingresses: list[Compiled],
        locations: list[Location],
        orphan_canaries: list[Compiled],
    ) -> None:
        """Derive the host's settings from its Ingresses, which are in ingress-nginx's order."""
        self.name = name
        self.inputs = ingresses, locations  # the host is reused while these stay equal
        self.problems: list[tuple[str, str, str]] = []  # for `Report`, also when the host is reused
        self.served: ServedHost | None = None
        """The result of `finish`; None if the host has nothing to serve."""
        self.aliases: dict[str, str] = {}
        """The host's further names, and the Ingress that gives each."""
        self._display_name = name or "*"
        self._locations = locations
        self._entries: dict[tuple[Tier, Match], Entry] = {}
        self._canaries: dict[_PathKey, Canary] = {}  # by the path of the main Ingress

        # An Ingress can also have entries for a host that it does not name, such as a www redirect.
        naming_ingresses = [ingress for ingress in ingresses if name in ingress.hosts]
        mains = [ingress for ingress in naming_ingresses if not ingress.nginx_view.is_canary]
        self._has_tls = any(name in ingress.tls_hosts for ingress in mains)
        self._oldest_owner = mains[0].owner if mains else ""

        # The Ingresses whose annotations apply to the whole host.
        self._host_wide_ingresses = [*naming_ingresses, *orphan_canaries]
        self._closed_by = next(
            (ingress for ingress in self._host_wide_ingresses if ingress.closes_hosts), None
        )
        self._tls_backends_closed_by = next(
            (ingress for ingress in self._host_wide_ingresses if ingress.closes_tls_backends), None
        )
        self.protector = next(self._protectors(mains), "")
        """An Ingress that restricts access to the host, or "" if the host is not protected."""

        if not self.protector:  # only a protected host breaks ties of age as ingress-nginx does
            ingresses = sorted(ingresses, key=lambda ingress: ingress.age)
        self.ingresses = sorted(ingresses, key=lambda ingress: ingress.is_canary)
        """The Ingresses, oldest first, but canaries last: they attach to the others' entries."""

    def _protectors(self, mains: list[Compiled]) -> Iterator[str]:
        """Yield the owner of everything that restricts access to this host."""
        if self._closed_by:
            yield self._closed_by.owner
        if self._tls_backends_closed_by:
            yield self._tls_backends_closed_by.owner
        yield from (ingress.owner for ingress in mains if ingress.is_protected)
        yield from (location.entry.owner for location in self._locations if location.is_protected)

    def add(self, ingress: Compiled, entries: list[Entry]) -> None:
        """Add an Ingress's entries for this host, and report those that lose to earlier ones."""
        limits_default_backend = self.name != DEFAULT_HOST and bool(self.protector)
        for entry in entries:
            rule = entry.over_https
            if ingress.is_canary:
                if ingress.canary is not None and rule.targets:
                    self._add_canary(ingress.canary, entry)
            elif rule.is_default and limits_default_backend and rule.owner != self._oldest_owner:
                cause = f"{self.protector} is protected, and {self._oldest_owner} is the oldest"
                effect = f"the defaultBackend does not serve {self.name}"
                self._report(rule.owner, "DefaultBackendLimited", f"{effect}: {cause}")
            else:
                winner = self._entries.setdefault((entry.rank.tier, rule.match), entry)
                if winner.owner != rule.owner and not entry.is_implied:
                    subject = f"{self._display_name}{rule.match.path}"
                    text = f"{subject} is served by the older {winner.owner}"
                    self._report(rule.owner, "Conflict", text)

    def _add_canary(self, canary: Canary, entry: Entry) -> None:
        """Attach a canary to the entry with the same path and pathType, or report why not."""
        key = _path_key(entry)
        subject = f"the canary for {self._display_name}{key.path} gets no requests"
        main = self._find_main_entry(key)
        if main is None:
            if not entry.is_implied:
                cause = "no other Ingress serves this host, path and pathType"
                self._report(entry.owner, "InvalidCanary", f"{subject}: {cause}")
            return
        main_access = (main.over_https.policy or Policy()).access
        canary_access = (entry.over_https.policy or Policy()).access
        if _path_key(main) in self._canaries:
            self._report(entry.owner, "Conflict", f"{subject}: {main.owner} has an older canary")
        elif canary_access is not None and canary_access != main_access:
            cause = f"{main.owner} restricts access differently"
            self._report(entry.owner, "InvalidCanary", f"{subject}: {cause}")
        else:
            main_protocol = main.over_https.targets[0].protocol
            target = replace(entry.over_https.targets[0], protocol=main_protocol)
            self._canaries[_path_key(main)] = replace(canary, target=target)

    def _find_main_entry(self, canary_key: _PathKey) -> Entry | None:
        """Return the first entry that has a backend, and the canary's path and pathType."""
        for entry in self._entries.values():
            key = _path_key(entry)
            is_same_path = key.path == canary_key.path and key.path_type == canary_key.path_type
            if is_same_path and entry.over_https.targets:
                return entry
        return None

    def finish(self) -> None:
        """Set `served` and `aliases`. The oldest Ingress with a server-alias decides the latter."""
        self.served = self._build_virtual_hosts()
        with_aliases = [ingress for ingress in self._host_wide_ingresses if ingress.aliases]
        if not with_aliases:
            return
        oldest, *others = with_aliases
        self.aliases = dict.fromkeys(oldest.aliases, oldest.owner)
        for ingress in others:
            if ingress.aliases != oldest.aliases:
                text = f"{self._display_name} uses the server-alias of the older {oldest.owner}"
                self._report(ingress.owner, "Conflict", text)

    def _build_virtual_hosts(self) -> ServedHost | None:
        """Return the host in the gateway's model; None if it has no rules."""
        closed_by = self._closed_by
        if closed_by is not None:
            for ingress in self.ingresses:
                if self.name in ingress.hosts and not ingress.closes_hosts:
                    self._report_closed(ingress.owner, closed_by, closed_by.closes_hosts)
            forbidden = Rule(owner=closed_by.owner, status=403, is_protected=True)
            rules = locations = [(forbidden, forbidden)]
        else:
            self._add_regex_entries()
            ranked = sorted(self._entries.values(), key=lambda entry: entry.rank)
            rules = [self._apply_host_settings(entry) for entry in ranked]
            locations = []
            if self.protector:
                locations = list(self._location_rules(ranked))
                self._report_entries_with_equal_locations(ranked)
        if not rules and not locations:
            return None
        return ServedHost(
            over_http=VirtualHost(
                hostname=self.name,
                rules=tuple(http for http, _ in rules),
                locations=tuple(http for http, _ in locations),
                is_one_label=True,  # a `*` in the name matches exactly one DNS label
            ),
            over_https=VirtualHost(
                hostname=self.name,
                rules=tuple(https for _, https in rules),
                locations=tuple(https for _, https in locations),
                is_one_label=True,
            ),
        )

    def _add_regex_entries(self) -> None:
        """If one path of the host is a regex, let its prefix paths match as regexes too."""
        if not any(location.enables_regex for location in self._locations):
            return
        served_paths = {_path_key(entry) for entry in self._entries.values()}
        for location in self._locations:
            if location.enables_regex or location.is_exact or location.path == "/":
                continue
            entry = location.entry
            if location.is_valid_regex and _path_key(entry) in served_paths:
                match = Match(path=f"(?i){location.path}", path_type="regex")
                self._entries.setdefault((entry.rank.tier, match), _with_match(entry, match))

    def _location_rules(self, ranked: list[Entry]) -> Iterator[_RulePair]:
        """Yield the rules of a protected host in the order in which nginx would try them."""
        for entry in ranked:
            if entry.rank.tier == Tier.APP_ROOT:  # the app-root redirect precedes all locations
                yield self._apply_host_settings(entry)
        canary_owners = {ingress.owner for ingress in self.ingresses if ingress.is_canary}
        preceding: list[tuple[Location, Match]] = []
        for location, match in ingress_locations.in_match_order(self._locations):
            entry = _with_match(location.entry, match)
            if location.is_protected and entry.owner in canary_owners:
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
            yield Rule(owner=""), Rule(owner="")

    def _apply_host_settings(self, entry: Entry) -> _RulePair:
        """Return an entry's rules, changed by what the host's other Ingresses ask for."""
        closed_by = self._tls_backends_closed_by
        targets = entry.over_https.targets
        if closed_by and any(target.protocol in _TLS_PROTOCOLS for target in targets):
            self._report_closed(entry.owner, closed_by, closed_by.closes_tls_backends)
            entry = _closed_entry(entry, 403)
        http = entry.over_http
        https = entry.over_https
        canary = self._canaries.get(_path_key(entry)) if self._canaries else None
        if canary and https.targets:
            https = replace(https, policy=replace(https.policy or Policy(), canary=canary))
            if http.targets:  # HTTP is forwarded too, so it gets the same canary
                http = https
        is_named_tls_host = self._has_tls and self.name != DEFAULT_HOST
        if is_named_tls_host and entry.redirects_with_tls and not https.status:
            http = to_https(https)
        return http, https

    def _report(self, owner: str, reason: str, message: str) -> None:
        self.problems.append((owner, reason, message))

    def _report_entries_with_equal_locations(self, entries: list[Entry]) -> None:
        """Report each entry whose path is also a protected location of another Ingress."""
        first_locations = {  # reversed, so that the first location of each path wins
            (location.path, location.is_exact): location for location in reversed(self._locations)
        }
        for entry in entries:
            if entry.path:
                key = _path_key(entry)
                location = first_locations.get((key.path, key.path_type == "Exact"))
                self._report_if_shadowed(entry, location)

    def _report_if_shadowed(self, entry: Entry, winner: Location | None) -> None:
        """Report a conflict if the location that wins an entry's path protects another Ingress."""
        if winner and winner.is_protected and winner.entry.owner != entry.owner:
            subject = f"{self._display_name}{_path_key(entry).path}"
            protected_path = f"the protected path {winner.path} of {winner.entry.owner}"
            self._report(entry.owner, "Conflict", f"{subject} is served by {protected_path}")

    def _report_forced_regex(self, location: Location) -> None:
        cause = f"another Ingress makes all paths of {self._display_name} regular expressions"
        text = f"path {location.path!r} gets 503: {cause}"
        self._report(location.entry.owner, "InvalidPath", text)

    def _report_closed(self, owner: str, closer: Compiled, annotation: str) -> None:
        cause = f'the unsupported annotation "{annotation}" of {closer.owner} applies to the host'
        self._report(owner, "HostClosed", f"requests for {self._display_name} get 403: {cause}")


def _first_match(locations: list[tuple[Location, Match]], path: str) -> Location | None:
    return next((location for location, match in locations if matches_location(match, path)), None)


def _path_key(entry: Entry) -> _PathKey:
    if entry.path is None:
        return _PathKey(entry.owner, path="", path_type=None)
    return _PathKey(entry.owner, entry.path.path or "/", entry.path.path_type)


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
