"""Combines the Ingresses of each host, and applies what ingress-nginx applies to a whole host.

A host is protected if one of its Ingresses restricts access. Such a host gets `locations`, so it
passes no request on to another host, and only its oldest Ingress provides a default backend.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from typing import Final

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
from .ingress_locations import Claims, Entry, Location
from .references import Age, Problem

Report = Callable[[str, str, str], None]
"""Records a problem, given the owner of a rule, a reason and a message."""

_TO_HTTPS: Final = Redirect(status=308, scheme="https")
_TLS_PROTOCOLS: Final = ("https", "h2")


@dataclass(frozen=True, slots=True, kw_only=True)
class Compiled:
    """The rules, certificates and problems of one Ingress."""

    owner: str
    claims: Claims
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
    """An unsupported annotation that restricts all paths of the hosts."""
    closes_tls_backends: str = ""
    """One that restricts the hosts' paths with an HTTPS backend."""

    @property
    def age(self) -> Age:
        return self.claims.age


def to_https(rule: Rule) -> Rule:
    """Return a rule that redirects the same requests to HTTPS."""
    return Rule(
        owner=rule.owner, match=rule.match, is_protected=rule.is_protected, redirect=_TO_HTTPS
    )


def combine(
    ingresses: Iterable[Compiled], report: Report, hosts: dict[str, "Host"]
) -> tuple[list[tuple[VirtualHost, VirtualHost]], dict[str, str]]:
    """Return each host over HTTP and over HTTPS, and the host of each alias.

    `hosts` is updated. A host that is there from the last call is kept if its inputs are equal.
    """
    by_age = {each.age: each for each in ingresses}
    ordered = [by_age[each] for each in ingress_locations.in_nginx_order(by_age)]
    locations = ingress_locations.by_host(each.claims for each in ordered)
    members: dict[str, list[Compiled]] = {}
    entries: dict[tuple[str, str], list[Entry]] = {}
    orphans: list[Compiled] = []
    for ingress in ordered:
        for entry in ingress.entries:
            entries.setdefault((entry.host, ingress.owner), []).append(entry)
        names = [*ingress.hosts, *(each.host for each in ingress.entries)]
        if ingress.claims.is_canary and any(each not in locations for each in ingress.hosts):
            orphans.append(ingress)  # ingress-nginx applies its annotations to the default host
            names.append("")
        for name in dict.fromkeys(names):
            members.setdefault(name, []).append(ingress)
    for name in hosts.keys() - members.keys():
        del hosts[name]
    protected = {each.age[1]: each.owner for each in ordered if each.is_protected}
    for name in sorted(members, reverse=True):  # the default host is last, as it depends on all
        inputs = members[name], locations.get(name, [])
        if name and name in hosts and hosts[name].inputs == inputs:
            continue
        host = hosts[name] = Host(name, *inputs, [] if name else orphans)
        for ingress in host.members:
            own = entries.get((name, ingress.owner), [])
            if not name and ingress.claims.has_rules:
                own = [*_for_unknown_hosts(ingress, own, hosts, protected, report)]
            host.add(ingress, own)
        host.finish()
    for name in members:
        for problem in hosts[name].problems:
            report(*problem)
    served = {name: pair for name in members if (pair := hosts[name].served)}
    wanted = {name: hosts[name].aliases for name in served if hosts[name].aliases}
    aliases = {
        alias: name
        for alias, name in ingress_locations.aliases_by_name(wanted).items()
        if alias not in served
    }
    for name, owners in wanted.items():
        for alias in (each for each in owners if aliases.get(each, each) != name):
            report(owners[alias], "Conflict", f"the server-alias {alias} belongs to another host")
    pairs = [*served.values()]
    for alias, name in aliases.items():
        http, https = served[name]
        pairs.append((replace(http, hostname=alias), replace(https, hostname=alias)))
    return pairs, aliases


def _for_unknown_hosts(
    ingress: Compiled,
    entries: list[Entry],
    hosts: dict[str, "Host"],
    protected: dict[str, str],
    report: Report,
) -> Iterator[Entry]:
    """Leave out a default backend that might lead to protected pods.

    Differs: in ingress-nginx, only that of an Ingress without rules serves unknown hosts.
    """
    for entry in entries:
        if entry.over_https.is_default and not ingress.is_canary:
            services = (each.service for each in entry.over_https.targets)
            namespaces = [x.namespace for x in services if isinstance(x, ServicePortRef)]
            causes = [hosts[each].protector for each in (*ingress.hosts, "")]
            causes += (protected.get(each, "") for each in (ingress.age[1], *namespaces))
            if cause := next(filter(None, causes), ""):
                effect = "the defaultBackend does not serve unknown hosts"
                report(ingress.owner, "DefaultBackendLimited", f"{effect}: {cause} is protected")
                continue
        yield entry


class Host:
    """The Ingresses of one host, in the order of ingress-nginx."""

    def __init__(
        self, name: str, members: list[Compiled], locations: list[Location], orphans: list[Compiled]
    ) -> None:
        self.inputs = members, locations
        self.problems: list[tuple[str, str, str]] = []
        self.served: tuple[VirtualHost, VirtualHost] | None = None
        """The host over HTTP and over HTTPS; None if it has nothing to serve."""
        self.aliases: dict[str, str] = {}
        """The host's further names, and the Ingress that gives each."""
        self._name = name
        self._title = name or "*"
        self._locations = locations
        own = [each for each in members if name in each.hosts]
        mains = [each for each in own if not each.claims.is_canary]
        self._deciding = [*own, *orphans]
        self._closer = next((each for each in self._deciding if each.closes_hosts), None)
        self._verifier = next((each for each in self._deciding if each.closes_tls_backends), None)
        self._has_tls = any(name in each.tls_hosts for each in mains)
        self._oldest = mains[0].owner if mains else ""
        protectors = [each.owner for each in (self._closer, self._verifier) if each]
        protectors += (each.owner for each in mains if each.is_protected)
        protectors += (each.entry.over_https.owner for each in locations if each.is_protected)
        self.protector = protectors[0] if protectors else ""
        """An Ingress that restricts access to the host, if there is one."""
        by_age = members if self.protector else sorted(members, key=lambda each: each.age)
        self.members = sorted(by_age, key=lambda each: each.is_canary)
        self._entries: dict[tuple[int, Match], Entry] = {}
        self._canaries: dict[tuple[str, str, str | None], Canary] = {}

    def add(self, ingress: Compiled, entries: list[Entry]) -> None:
        """Add an Ingress's entries for this host, in the order of `members`."""
        for entry in entries:
            rule = entry.over_https
            if ingress.is_canary:
                if ingress.canary is not None and rule.targets:
                    self._add_canary(ingress.canary, entry)
            elif rule.is_default and self._name and self.protector and rule.owner != self._oldest:
                cause = f"{self.protector} is protected, and {self._oldest} is the oldest"
                effect = f"the defaultBackend does not serve {self._name}"
                self._report(rule.owner, "DefaultBackendLimited", f"{effect}: {cause}")
            else:
                winner = self._entries.setdefault((entry.rank[0], rule.match), entry).over_https
                if winner.owner != rule.owner and not entry.is_implied:
                    text = f"{self._title}{rule.match.path} is served by the older {winner.owner}"
                    self._report(rule.owner, "Conflict", text)

    def _add_canary(self, canary: Canary, entry: Entry) -> None:
        """Attach a canary to the entry with the same path and pathType, or report why not."""
        owner = entry.over_https.owner
        path = _key(entry)[1:]
        mains = (x for x in self._entries.values() if x.over_https.targets and _key(x)[1:] == path)
        subject = f"the canary for {self._title}{path[0]} gets no requests"
        if (main := next(mains, None)) is None:
            if not entry.is_implied:
                cause = "no other Ingress serves this host, path and pathType"
                self._report(owner, "InvalidCanary", f"{subject}: {cause}")
            return
        rule = main.over_https
        own = entry.over_https.policy or Policy()
        if _key(main) in self._canaries:
            self._report(owner, "Conflict", f"{subject}: {rule.owner} has an older canary")
        elif own.access not in (None, (rule.policy or Policy()).access):
            cause = f"{rule.owner} restricts access differently"
            self._report(owner, "InvalidCanary", f"{subject}: {cause}")
        else:
            target = replace(entry.over_https.targets[0], protocol=rule.targets[0].protocol)
            self._canaries[_key(main)] = replace(canary, target=target)

    def finish(self) -> None:
        """Set `served` and `aliases`."""
        self.served = self._virtual_hosts()
        givers = [each for each in self._deciding if each.aliases]
        for each in (x for x in givers if x.aliases != givers[0].aliases):
            text = f"{self._title} uses the server-alias of the older {givers[0].owner}"
            self._report(each.owner, "Conflict", text)
        self.aliases = dict.fromkeys(givers[0].aliases, givers[0].owner) if givers else {}

    def _virtual_hosts(self) -> tuple[VirtualHost, VirtualHost] | None:
        if self._closer is not None:
            for each in (x for x in self.members if self._name in x.hosts and not x.closes_hosts):
                self._report_closed(each.owner, self._closer, self._closer.closes_hosts)
            closed = Rule(owner=self._closer.owner, status=403, is_protected=True)
            rules = locations = [(closed, closed)]
        else:
            self._add_regexes()
            ranked = sorted(self._entries.values(), key=lambda each: each.rank)
            rules = [self._finished(each) for each in ranked]
            locations = [*self._location_rules(ranked)] if self.protector else []
        if not (rules or locations):
            return None
        http, https = (
            VirtualHost(
                hostname=self._name,
                rules=tuple(each[index] for each in rules),
                locations=tuple(each[index] for each in locations),
                is_one_label=True,
            )
            for index in (0, 1)
        )
        return http, https

    def _add_regexes(self) -> None:
        """If one path is an expression, let the others match as expressions too."""
        if not any(each.enables_regex for each in self._locations):
            return
        served = {_key(each) for each in self._entries.values()}
        for each in self._locations:
            is_literal = not (each.enables_regex or each.is_exact or each.path == "/")
            if is_literal and each.is_valid_regex and _key(each.entry) in served:
                match = Match(path=f"(?i){each.path}", path_type="regex")
                self._entries.setdefault((each.entry.rank[0], match), _matching(each.entry, match))

    def _location_rules(self, ranked: list[Entry]) -> Iterator[tuple[Rule, Rule]]:
        yield from (self._finished(each) for each in ranked if each.rank[0] < 0)  # app-root
        canaries = {each.owner for each in self.members if each.is_canary}
        earlier: list[tuple[Location, Match]] = []
        for location, match in ingress_locations.in_match_order(self._locations):
            entry = _matching(location.entry, match)
            owner = location.entry.over_https.owner
            if location.is_protected and owner in canaries:
                entry = _closed(entry, 403)
            elif match.path_type == "regex" and not location.is_valid_regex:
                entry = _closed(entry, entry.over_https.status or 503)
                if not location.enables_regex:
                    cause = f"another Ingress makes all paths of {self._title} regular expressions"
                    self._report(owner, "InvalidPath", f"path {location.path!r} gets 503: {cause}")
            if location.is_exact and match.path_type != "exact":
                taker = next((x for x, y in earlier if matches_location(y, location.path)), None)
                self._report_taken(location.entry, taker)
            earlier.append((location, match))
            yield self._finished(entry)
        if not earlier:
            yield Rule(owner=""), Rule(owner="")
        winners = {(each.path, each.is_exact): each for each in reversed(self._locations)}
        for each in (x for x in ranked if x.path):
            _, path, path_type = _key(each)
            self._report_taken(each, winners.get((path, path_type == "Exact")))

    def _report(self, owner: str, reason: str, message: str) -> None:
        self.problems.append((owner, reason, message))

    def _report_taken(self, entry: Entry, taker: Location | None) -> None:
        owner, path, _ = _key(entry)
        if taker and taker.is_protected and (other := taker.entry.over_https.owner) != owner:
            text = f"{self._title}{path} is served by the protected path {taker.path} of {other}"
            self._report(owner, "Conflict", text)

    def _report_closed(self, owner: str, closer: Compiled, annotation: str) -> None:
        cause = f'the unsupported annotation "{annotation}" of {closer.owner} applies to the host'
        self._report(owner, "HostClosed", f"requests for {self._title} get 403: {cause}")

    def _finished(self, entry: Entry) -> tuple[Rule, Rule]:
        """Return an entry's rules over HTTP and HTTPS, with the settings of the host."""
        _, _, http, https, *_ = entry
        if self._verifier and any(each.protocol in _TLS_PROTOCOLS for each in https.targets):
            self._report_closed(https.owner, self._verifier, self._verifier.closes_tls_backends)
            _, _, http, https, *_ = _closed(entry, 403)
        if https.targets and (canary := self._canaries.get(_key(entry))):
            https = replace(https, policy=replace(https.policy or Policy(), canary=canary))
            http = https if http.targets else http
        if self._has_tls and self._name and entry.redirects_with_tls and not https.status:
            http = to_https(https)
        return http, https


def _key(entry: Entry) -> tuple[str, str, str | None]:
    owner = entry.over_https.owner
    path = entry.path
    return (owner, path.path or "/", path.path_type) if path else (owner, "", None)


def _matching(entry: Entry, match: Match) -> Entry:
    http, https = (replace(each, match=match) for each in (entry.over_http, entry.over_https))
    return entry._replace(over_http=http, over_https=https)


def _closed(entry: Entry, status: int) -> Entry:
    rule = entry.over_https
    closed = Rule(owner=rule.owner, match=rule.match, status=status, is_protected=True)
    return entry._replace(over_http=closed, over_https=closed)
