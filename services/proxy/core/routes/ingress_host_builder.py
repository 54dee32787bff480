"""Builds one host from the Ingresses that name it, and resolves the conflicts between them.

One Ingress must not open a way around another's restriction. If Ingress A requires a password for
shop.example/admin, and B serves shop.example/ without one, then A is the host's *protector*. If we
cannot enforce a restriction, the host is closed and responds with 403.

Each `Host` is built in three steps:

1. `__init__` finds what applies to the whole host: TLS, a protector, and whether it is closed.
2. `add` collects each Ingress's entries, one for each path. Of two equal entries, the older wins. A
   canary's entry instead joins that of its main Ingress.
3. `finish` has `HostRules` turn the entries into ordered rules.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from ..gateway.model import Canary, Match, Policy, Rule, VirtualHost
from .ingress_compiled import Compiled
from .ingress_host_rules import HostRules, PathKey, RulePair, closed_message, path_key
from .ingress_locations import DEFAULT_HOST, Entry, Location
from .ingress_paths import Tier


class ServedHost(NamedTuple):
    """One host name as the HTTP port and the HTTPS port serve it."""

    over_http: VirtualHost
    over_https: VirtualHost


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
        self._canaries: dict[PathKey, Canary] = {}  # by the path of the main Ingress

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
        # On a protected host, only the oldest Ingress provides a default backend.
        limits_default_backend = self.name != DEFAULT_HOST and bool(self.protector)
        for entry in entries:
            rule = entry.over_https  # the rule for HTTP may be just a redirect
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
        key = path_key(entry)
        subject = f"the canary for {self._display_name}{key.path} gets no requests"
        main = self._find_main_entry(key)
        if main is None:
            if not entry.is_implied:
                cause = "no other Ingress serves this host, path and pathType"
                self._report(entry.owner, "InvalidCanary", f"{subject}: {cause}")
            return
        main_access = (main.over_https.policy or Policy()).access
        canary_access = (entry.over_https.policy or Policy()).access
        if path_key(main) in self._canaries:
            self._report(entry.owner, "Conflict", f"{subject}: {main.owner} has an older canary")
        elif canary_access is not None and canary_access != main_access:
            cause = f"{main.owner} restricts access differently"
            self._report(entry.owner, "InvalidCanary", f"{subject}: {cause}")
        else:
            main_protocol = main.over_https.targets[0].protocol
            target = replace(entry.over_https.targets[0], protocol=main_protocol)
            self._canaries[path_key(main)] = replace(canary, target=target)

    def _find_main_entry(self, canary_key: PathKey) -> Entry | None:
        """Return the first entry that has a backend, and the canary's path and pathType."""
        for entry in self._entries.values():
            key = path_key(entry)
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
                    text = closed_message(self._display_name, closed_by, closed_by.closes_hosts)
                    self._report(ingress.owner, "HostClosed", text)
            forbidden = Rule(owner=closed_by.owner, status=403, is_protected=True)
            rules = locations = [RulePair(over_http=forbidden, over_https=forbidden)]
        else:
            rules, locations = self._host_rules().build()
        if not rules and not locations:
            return None
        return ServedHost(
            over_http=VirtualHost(
                hostname=self.name,
                rules=tuple(http for http, _ in rules),
                locations=tuple(http for http, _ in locations),
                is_one_label=True,
            ),
            over_https=VirtualHost(
                hostname=self.name,
                rules=tuple(https for _, https in rules),
                locations=tuple(https for _, https in locations),
                is_one_label=True,
            ),
        )

    def _host_rules(self) -> HostRules:
        return HostRules(
            name=self.name,
            display_name=self._display_name,
            entries=self._entries,
            locations=self._locations,
            canaries=self._canaries,
            canary_owners={ingress.owner for ingress in self.ingresses if ingress.is_canary},
            is_protected=bool(self.protector),
            has_tls=self._has_tls,
            tls_backends_closed_by=self._tls_backends_closed_by,
            report=self._report,
        )

    def _report(self, owner: str, reason: str, message: str) -> None:
        self.problems.append((owner, reason, message))
