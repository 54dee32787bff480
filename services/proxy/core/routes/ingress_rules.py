"""Builds the routing rules of one Ingress from its spec and its parsed annotations.

Each path yields an `Entry` and a `Location`. Annotations and the default backend add further
entries. Other Ingresses play no part here: `ingress_hosts` combines those that share a host.

Rules start as copies of `settings.template`. The requests of a protected rule must never fall
through to another rule.
"""

import re
from collections.abc import Collection, Iterator
from dataclasses import replace
from typing import Final

from pybernetes.api.networking_v1 import HTTPIngressPath, Ingress, IngressBackend
from pybernetes.contracts import ingress_annotations
from pybernetes.contracts.ingress_annotations import NGINX

from ..gateway.model import ExternalRef, Match, PathChange, Policy, Redirect, Rule, Target
from . import ingress_paths, values
from .annotations import Settings
from .destinations import Destinations
from .ingress_compiled import Compiled, to_https
from .ingress_locations import DEFAULT_HOST, Backend, Entry, Location, NginxView
from .ingress_paths import Rank, Tier
from .references import REGEXES_MAX, TOO_MANY_REGEXES, Invalid, Problem, age, checked_regex

_ACME_PATH: Final = "/.well-known/acme-challenge"
_COOKIE_PATH: Final = re.compile(r"[\w/.~%-]+", re.ASCII)
"""Matches the Ingress paths that can serve as a cookie's Path attribute."""


def hosts_of(ingress: Ingress) -> list[str]:
    """Return the distinct hosts of an Ingress's rules; the default host if it has no rules."""
    return list(dict.fromkeys(rule.host for rule in ingress.spec.rules)) or [DEFAULT_HOST]


def is_canary(ingress: Ingress) -> bool:
    """Return whether an Ingress is a canary, which takes a share of another one's requests.

    An invalid annotation value counts as true, so that a typo does not replace the main Ingress.
    """
    text = ingress.metadata.annotations.get(NGINX + "canary", "false")
    return text.strip().lower() not in ("false", "f", "0")


def is_annotation_true(ingress: Ingress, name: str) -> bool:
    """Read a boolean annotation as ingress-nginx does: an invalid value counts as false."""
    return values.boolean(ingress.metadata.annotations.get(NGINX + name, "").strip())


class RuleBuilder:
    """Builds the rules of one Ingress, and appends what is wrong with them to `problems`."""

    def __init__(
        self,
        ingress: Ingress,
        settings: Settings,
        destinations: Destinations | None,
        problems: list[Problem],
    ) -> None:
        """Prepare one call of `build`. Without `destinations`, the rules get no backends."""
        self._ingress = ingress
        self._settings = settings
        self._destinations = destinations
        self._problems = problems
        self._hosts = hosts_of(ingress)
        self._tls_hosts = {host for tls in ingress.spec.tls for host in tls.hosts or self._hosts}
        self._entries: list[Entry] = []
        self._locations: list[Location] = []
        self._root_locations: list[Location] = []
        """For each host, the location for requests that match no path."""
        self._regex_count = 0

    def build(self) -> Compiled:
        """Return the compiled Ingress, still without its certificates and problems."""
        ingress = self._ingress
        settings = self._settings
        if settings.redirects_www:
            self._add_www_redirects()
        if settings.app_root:
            self._add_app_root_redirects()
        for host_spec in ingress.spec.rules:
            if host_spec.http:
                for path in host_spec.http.paths:
                    self._add_path(host_spec.host, path)
        self._add_default_backend()
        compiled = Compiled(
            owner=settings.template.owner,
            nginx_view=self._nginx_view(),
            hosts=tuple(self._hosts),
            entries=tuple(self._entries),
            is_protected=settings.template.is_protected,
            is_canary=is_canary(ingress),
            canary=None if settings.template.status else settings.canary,
            passthrough=tuple(self._passthrough_targets()) if settings.passes_tls else (),
            tls_hosts=tuple(host for host in self._hosts if _has_tls(host, self._tls_hosts)),
        )
        return _with_host_annotations(compiled, ingress) if ingress.spec.rules else compiled

    def _add_www_redirects(self) -> None:
        """Redirect to each host from its name with, or without, "www."."""
        for host in self._hosts:
            other_name = host.removeprefix("www.") if host.startswith("www.") else f"www.{host}"
            if host == DEFAULT_HOST or "*" in host or other_name in self._hosts:
                continue
            redirect = Redirect(status=308, hostname=host)
            rule = Rule(owner=self._settings.template.owner, redirect=redirect)
            rank = Rank(Tier.WWW_REDIRECT)
            entry = Entry(other_name, rank, over_http=rule, over_https=rule, is_implied=True)
            self._entries.append(entry)

    def _add_app_root_redirects(self) -> None:
        """Redirect "/" on each host to the path in the app-root annotation."""
        for host in self._hosts:
            # Each host gets a rule of its own, because the router compares rules by identity.
            rule = replace(
                self._settings.template,
                match=Match(path="/", path_type="exact"),
                redirect=Redirect(path=PathChange(kind="full", value=self._settings.app_root)),
                policy=None,
            )
            self._entries.append(self._build_entry(host, Rank(Tier.APP_ROOT), rule))

    def _add_path(self, host: str, path: HTTPIngressPath) -> None:
        """Add the entry and the location for one path of the spec."""
        settings = self._settings
        is_meant_as_regex = ingress_paths.is_regex(path, settings)
        is_valid_regex = self._check_as_regex(path, is_meant_as_regex=is_meant_as_regex)
        is_usable = is_valid_regex or not is_meant_as_regex
        if is_usable:
            match, rewrite = ingress_paths.match_and_rewrite(path, settings)
            rule = self._forwarding_rule(path.backend, path.path)
            rule = replace(rule, match=match, rewrite_path=rewrite)
        else:
            # The regex is invalid. If the Ingress is closed or protected, its requests must not
            # fall through. So an error is returned for every path that begins with the regex's
            # *stem*, its literal start: `/api/v` for `/api/v[0-9`. Otherwise the entry is left out.
            template = settings.template
            status = template.status
            if template.is_protected and not status:
                status = 503
            rule = replace(template, match=ingress_paths.stem(path.path), status=status)
        entry = self._build_entry(host, ingress_paths.rank(path), rule, path)
        if is_usable or rule.status:
            self._entries.append(entry)
        path_text = path.path or "/"
        location = Location(
            entry,
            path=path_text,
            is_exact=path.path_type == "Exact",
            backend=_backend_key(self._ingress, path.backend),
            enables_regex=settings.enables_regex(path_text),
            is_valid_regex=is_valid_regex,
        )
        self._locations.append(location)

    def _check_as_regex(self, path: HTTPIngressPath, *, is_meant_as_regex: bool) -> bool:
        """Return whether a path is valid as a regex. If it is meant as one, report why it is not.

        Literal paths are checked too: they become regexes if another Ingress of their host says so.
        """
        if not is_meant_as_regex and ingress_paths.is_plain(path.path):
            return True  # it is certainly a valid regex
        self._regex_count += 1
        try:
            if self._regex_count > REGEXES_MAX:
                raise Invalid(TOO_MANY_REGEXES)
            checked_regex(f"(?i){path.path}")
        except Invalid as error:
            if is_meant_as_regex:
                self._problems.append(Problem("InvalidPath", f"path {path.path!r}: {error}"))
            return False
        return True

    def _add_default_backend(self) -> None:
        """Add the rule for requests that match no path: the default backend, or else a 404."""
        spec = self._ingress.spec
        rule = replace(self._forwarding_rule(spec.default_backend, "/"), is_default=True)
        rank = Rank(Tier.DEFAULT_BESIDE_RULES if spec.rules else Tier.DEFAULT_WITHOUT_RULES)
        if spec.default_backend is None:
            rule = replace(rule, invalid_status=404)
        else:
            for host in dict.fromkeys((*self._hosts, DEFAULT_HOST)):
                self._entries.append(self._build_entry(host, rank, rule))
        enables_regex = bool(spec.rules) and self._settings.enables_regex("/")
        for host in self._hosts:
            self._root_locations.append(
                Location(self._build_entry(host, rank, rule), enables_regex=enables_regex)
            )

    def _build_entry(
        self, host: str, rank: Rank, rule: Rule, path: HTTPIngressPath | None = None
    ) -> Entry:
        """Return an entry that has `rule` for HTTPS, and a rule derived from it for HTTP."""
        is_acme_challenge = path is not None and path.path.startswith(_ACME_PATH)
        return Entry(
            host,
            rank,
            over_http=_http_rule(rule, self._settings, has_tls=_has_tls(host, self._tls_hosts)),
            over_https=rule,
            is_implied=rule.is_default and bool(self._ingress.spec.rules),
            path=path,
            redirects_with_tls=self._settings.ssl_redirect and not is_acme_challenge,
        )

    def _forwarding_rule(self, backend: IngressBackend | None, path: str) -> Rule:
        """Return a rule that forwards to a backend; the caller sets its match."""
        template = self._settings.template
        target = self._resolve_backend(backend)
        policy = _path_policy(template.policy, path, target)
        return replace(template, targets=(target,), policy=policy)

    def _resolve_backend(self, backend: IngressBackend | None) -> Target:
        """Return a backend's target. A missing or invalid backend has no `service`."""
        if backend is None or self._destinations is None:
            return Target(service=None)
        backend_key = _backend_key(self._ingress, backend)
        try:
            if backend_key is None:
                raise Invalid("resource backends are not supported")
            target = self._destinations.of_service(*backend_key)
        except Invalid as error:
            self._problems.append(Problem("InvalidBackend", f"{error}; its requests get 503"))
            return Target(service=None)
        return replace(target, protocol=self._settings.protocol or target.protocol)

    def _nginx_view(self) -> NginxView:
        ingress = self._ingress
        backends = [_backend_key(ingress, ingress.spec.default_backend)]
        backends.extend(location.backend for location in self._locations)
        return NginxView(
            age=age(ingress.metadata),
            # Unlike `is_canary`, ingress-nginx reads an invalid value as false.
            is_canary=is_annotation_true(ingress, "canary"),
            backends=tuple(backend for backend in backends if backend is not None),
            locations=tuple(self._locations),
            roots=tuple(self._root_locations),
            has_rules=bool(ingress.spec.rules),
        )

    def _passthrough_targets(self) -> Iterator[tuple[str, Target]]:
        """Yield each host with the backend that gets its TLS connections under ssl-passthrough.

        As in ingress-nginx, that is the backend of the path `/`.
        """
        root_rules = {
            entry.host: entry.over_https
            for entry in self._entries
            if entry.path and entry.path.path in ("", "/")
        }
        served_hosts = dict.fromkeys(
            entry.host for entry in self._entries if entry.path and not entry.over_https.status
        )
        for host in served_hosts:
            target = None
            if host != DEFAULT_HOST and host in root_rules:
                target = root_rules[host].targets[0]
            if target is None or isinstance(target.service, ExternalRef):
                cause = f"{host or '*'} must be a host whose path / has a Service with endpoints"
                message = f"ssl-passthrough has no effect: {cause}"
                self._problems.append(Problem("InvalidAnnotation", message))
            else:
                yield host, target


def _backend_key(ingress: Ingress, backend: IngressBackend | None) -> Backend | None:
    """Return the namespace, name and port of a backend; None unless it is a Service."""
    if backend is None or backend.service is None:
        return None
    service = backend.service
    return ingress.metadata.namespace, service.name, service.port.name or service.port.number


def _with_host_annotations(compiled: Compiled, ingress: Ingress) -> Compiled:
    """Add the annotations that apply to whole hosts, even if other annotations are invalid.

    A *restricting* annotation is one that would limit access, but that we do not support. To be
    safe, the requests that it covers get 403. `closes_hosts` names such an annotation that covers
    all paths, and `closes_tls_backends` one that covers the paths with an HTTPS backend.
    """
    annotations = ingress.metadata.annotations
    restricting_keys = ingress_annotations.restricting(annotations)
    aliases: tuple[str, ...] = ()
    if compiled.nginx_view.is_canary:  # a canary's snippets and aliases do not apply to its hosts
        restricting_keys = [key for key in restricting_keys if "snippet" not in key]
    else:
        aliases = ingress_annotations.aliases(annotations)
    verify_key = NGINX + "proxy-ssl-verify"
    return replace(
        compiled,
        aliases=aliases,
        closes_hosts=next(filter(ingress_annotations.covers_host, restricting_keys), ""),
        closes_tls_backends=verify_key if verify_key in restricting_keys else "",
    )


def _has_tls(host: str, tls_hosts: Collection[str]) -> bool:
    """Return whether `tls_hosts` has the host, or a wildcard for one of its parent domains."""
    wildcards = ("*" + host[index:] for index, character in enumerate(host) if character == ".")
    return host in tls_hosts or any(wildcard in tls_hosts for wildcard in wildcards)


def _http_rule(rule: Rule, settings: Settings, *, has_tls: bool) -> Rule:
    """Return what plain HTTP gets for an HTTPS rule: a redirect, the same rule, or a 403."""
    wants_redirect = settings.force_ssl_redirect or (settings.ssl_redirect and has_tls)
    is_acme_challenge = rule.match.path.removeprefix("(?i)").startswith(_ACME_PATH)
    if wants_redirect and not rule.status and not is_acme_challenge:
        return to_https(rule)
    if settings.allow_http:
        return rule
    return Rule(owner=rule.owner, match=rule.match, is_protected=rule.is_protected, status=403)


def _path_policy(policy: Policy | None, path: str, target: Target) -> Policy | None:
    """Adapt the policy of an Ingress to one of its paths."""
    if policy is None:
        # The gateway resolves an external host only for a rule that has a policy.
        return Policy() if isinstance(target.service, ExternalRef) else None
    if policy.access and path.startswith(_ACME_PATH):
        # As in ingress-nginx, ACME challenges need no login.
        policy = replace(policy, access=policy.access._replace(basic=None, external=None))
    affinity = policy.affinity
    if affinity and not any(attribute.startswith("Path=") for attribute in affinity.attributes):
        cookie_path = path if _COOKIE_PATH.fullmatch(path) else "/"
        attributes = (f"Path={cookie_path}", *affinity.attributes)
        policy = replace(policy, affinity=replace(affinity, attributes=attributes))
    return policy
