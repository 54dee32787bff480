"""Compiles Ingresses: each on its own, then all together into an HTTP and an HTTPS port."""

import re
from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace
from typing import Final

from pybernetes.api.networking_v1 import HTTPIngressPath, Ingress, IngressBackend, IngressClass
from pybernetes.contracts import ingress_annotations
from pybernetes.contracts.ingress_annotations import CLASS, CONTROLLER, NGINX
from pybernetes.contracts.ingress_ports import CONTROLLER_NAME
from pybernetes.machinery import well_known

from ..gateway.model import (
    Certificate,
    ExternalRef,
    Listener,
    Match,
    PathChange,
    Policy,
    Port,
    Redirect,
    Rule,
    Target,
)
from . import annotations, ingress_hosts, ingress_paths
from .annotations import Settings
from .authentication import Secrets, Unread, unread
from .destinations import Destinations
from .ingress_hosts import Compiled, Host, Report
from .ingress_locations import Backend, Claims, Entry, Location
from .references import (
    REGEXES_MAX,
    TOO_MANY_REGEXES,
    Cluster,
    Invalid,
    Problem,
    age,
    checked_regex,
    covers,
    errors_as_invalid,
)

OWNER: Final = "Ingress"
HTTP_PORT = 80
HTTPS_PORT = 443
_ACME_PATH: Final = "/.well-known/acme-challenge"
_COOKIE_PATH: Final = re.compile(r"[\w/.~%-]+", re.ASCII)


def class_name(ingress: Ingress) -> str:
    """Return the class that an Ingress names, if any."""
    return ingress.spec.ingress_class_name or ingress.metadata.annotations.get(
        well_known.INGRESS_CLASS, ""
    )


def status_writers(ingress: Ingress) -> set[str]:
    """Return the field managers of the address in an Ingress's status."""
    if not ingress.status.load_balancer.ingress:
        return set()
    return {
        each.manager for each in ingress.metadata.managed_fields if each.subresource == "status"
    }


def is_managed(ingress: Ingress, classes: Collection[IngressClass]) -> bool:
    """Return whether the built-in controller serves an Ingress.

    It serves one without a class, unless another class is the default or another controller has
    written its status.
    """
    if name := class_name(ingress):
        matching = [each for each in classes if each.metadata.name == name]
        return matching[0].spec.controller == CONTROLLER if matching else name == CLASS
    defaults = {
        each.spec.controller
        for each in classes
        if each.metadata.annotations.get(well_known.DEFAULT_INGRESS_CLASS) == "true"
    }
    if defaults:
        return CONTROLLER in defaults
    writers = status_writers(ingress)
    return not writers or CONTROLLER_NAME in writers


def missing_class(ingress: Ingress, classes: Collection[IngressClass]) -> Iterator[Problem]:
    """Yield a problem if an Ingress is not served because its IngressClass does not exist."""
    name = class_name(ingress)
    class_exists = any(each.metadata.name == name for each in classes)
    if name and not class_exists and not ingress.status.load_balancer.ingress:
        yield Problem("IngressClassNotFound", ingress_annotations.class_advice(name))


def access_hint(ingress: Ingress, urls: Collection[str]) -> str:
    """Return how to open an Ingress from the host, given the controller's localhost URLs."""
    local = [each for each in _hosts(ingress) if each.endswith(".localhost") and "*" not in each]
    if not local:
        return f"Served on the cluster's host at {' and '.join(urls)}, for the hosts of its rules"
    return "Served at " + " and ".join(x.replace("localhost", y) for y in local for x in urls)


def compile_ingress(
    ingress: Ingress, cluster: Cluster, secrets: Secrets = unread, domain: str = "cluster.local"
) -> Compiled:
    """Return the rules, certificates and problems of one Ingress."""
    destinations = Destinations(cluster, domain)
    problems = [
        Problem("UnsupportedAnnotation", text)
        for text in ingress_annotations.warnings(ingress.metadata.annotations)
    ]
    try:
        with errors_as_invalid():
            settings = _settings(ingress, destinations, secrets, problems)
            compiled = _compile(ingress, settings, destinations, problems)
            certificates = tuple(_certificates(ingress, cluster, problems))
    except Invalid as error:
        problems = [Problem("InternalError", f"{error}; its paths get 503")]
        compiled = _compile(ingress, _closed_settings(ingress), None, problems)
        certificates = ()
    return replace(compiled, certificates=certificates, problems=tuple(dict.fromkeys(problems)))


def _compile(
    ingress: Ingress, settings: Settings, destinations: Destinations | None, problems: list[Problem]
) -> Compiled:
    """Without `destinations`, the rules have no backends."""
    meta = ingress.metadata
    spec = ingress.spec
    template = settings.template
    entries = [*_www_redirects(ingress, settings)]
    tls_hosts = _tls_hosts(ingress)

    def entry(host: str, rank: tuple[int, int], rule: Rule, path: HTTPIngressPath | None) -> Entry:
        http_rule = _over_http(rule, settings, _has_tls(host, tls_hosts))
        redirects = settings.ssl_redirect and not (path and path.path.startswith(_ACME_PATH))
        is_implied = rule.is_default and bool(spec.rules)
        return Entry(host, rank, http_rule, rule, is_implied, path, redirects)

    def forwarding(backend: IngressBackend | None, path: str) -> Rule:
        target = Target(service=None)
        if backend and destinations:
            target = _target(meta.namespace, backend, settings, destinations, problems)
        return replace(template, targets=(target,), policy=_policy(template.policy, path, target))

    for host in _hosts(ingress) if settings.app_root else ():
        to_root = Redirect(path=PathChange(kind="full", value=settings.app_root))
        root = Match(path="/", path_type="exact")
        root_rule = replace(template, match=root, redirect=to_root, policy=None)
        entries.append(entry(host, (-1, 0), root_rule, None))
    locations = []
    for host, path, is_valid_regex, matching in _paths(ingress, settings, problems):
        if matching is None:
            status = template.status or (503 if template.is_protected else 0)
            rule = replace(template, match=ingress_paths.stem(path.path), status=status)
        else:
            rule = forwarding(path.backend, path.path)
            rule = replace(rule, match=matching[0], rewrite_path=matching[1])
        own = entry(host, ingress_paths.rank(path), rule, path)
        text = path.path or "/"
        entries += [own] if matching or rule.status else ()
        backend, enables = _backend(ingress, path.backend), settings.enables_regex(text)
        is_exact = path.path_type == "Exact"
        locations.append(Location(own, text, is_exact, backend, enables, is_valid_regex))
    fallback = replace(forwarding(spec.default_backend, "/"), is_default=True)
    rank = (3 if spec.rules else 2, 0)
    if spec.default_backend is None:
        fallback = replace(fallback, invalid_status=404)
    else:
        entries += (entry(x, rank, fallback, None) for x in dict.fromkeys((*_hosts(ingress), "")))
    enables = bool(spec.rules) and settings.enables_regex("/")
    roots = [
        Location(entry(x, rank, fallback, None), enables_regex=enables) for x in _hosts(ingress)
    ]
    passthrough = tuple(_passthrough(entries, problems)) if settings.passes_tls else ()
    compiled = Compiled(
        owner=template.owner,
        claims=_claims(ingress, locations, roots),
        hosts=tuple(_hosts(ingress)),
        entries=tuple(entries),
        is_protected=template.is_protected,
        is_canary=_is_canary(ingress),
        canary=None if template.status else settings.canary,
        passthrough=passthrough,
        tls_hosts=tuple(each for each in _hosts(ingress) if _has_tls(each, tls_hosts)),
    )
    return _with_host_annotations(compiled, ingress) if spec.rules else compiled


def _paths(
    ingress: Ingress, settings: Settings, problems: list[Problem]
) -> Iterator[tuple[str, HTTPIngressPath, bool, tuple[Match, PathChange | None] | None]]:
    """Yield each host and path, whether it is valid as a regex, and its match and rewrite.

    Any path becomes a regex if another Ingress of its host says so.
    """
    regexes = 0
    for rule in ingress.spec.rules:
        for path in rule.http.paths if rule.http else ():
            is_regex = ingress_paths.is_regex(path, settings)
            is_valid = True
            try:
                if is_regex or not ingress_paths.is_plain(path.path):
                    if (regexes := regexes + 1) > REGEXES_MAX:
                        raise Invalid(TOO_MANY_REGEXES)
                    checked_regex(f"(?i){path.path}")
            except Invalid as error:
                is_valid = False
                if is_regex:
                    problems.append(Problem("InvalidPath", f"path {path.path!r}: {error}"))
            matching = ingress_paths.match_and_rewrite(path, settings)
            yield rule.host, path, is_valid, matching if is_valid or not is_regex else None


def _backend(ingress: Ingress, backend: IngressBackend | None) -> Backend | None:
    if backend is None or (service := backend.service) is None:
        return None
    return ingress.metadata.namespace, service.name, service.port.name or service.port.number


def _claims(ingress: Ingress, locations: list[Location], roots: list[Location]) -> Claims:
    backends = (_backend(ingress, ingress.spec.default_backend), *(x.backend for x in locations))
    return Claims(
        age(ingress.metadata),
        _is_true(ingress, "canary"),
        tuple(filter(None, backends)),
        tuple(locations),
        tuple(roots),
        bool(ingress.spec.rules),
    )


def _with_host_annotations(compiled: Compiled, ingress: Ingress) -> Compiled:
    """Add the annotations that apply to whole hosts. They hold even if others are invalid."""
    notes = ingress.metadata.annotations
    is_canary = compiled.claims.is_canary
    keys = [
        x for x in ingress_annotations.restricting(notes) if not is_canary or "snippet" not in x
    ]
    return replace(
        compiled,
        aliases=() if is_canary else ingress_annotations.aliases(notes),
        closes_hosts=next(filter(ingress_annotations.covers_host, keys), ""),
        closes_tls_backends=next((x for x in keys if x == NGINX + "proxy-ssl-verify"), ""),
    )


def _www_redirects(ingress: Ingress, settings: Settings) -> Iterator[Entry]:
    for host in _hosts(ingress) if settings.redirects_www else ():
        other = host.removeprefix("www.") if host.startswith("www.") else f"www.{host}"
        if host and "*" not in host and other not in _hosts(ingress):
            moved = Rule(
                owner=settings.template.owner, redirect=Redirect(status=308, hostname=host)
            )
            yield Entry(other, (4, 0), moved, moved, is_implied=True)


def _tls_hosts(ingress: Ingress) -> set[str]:
    return {host for tls in ingress.spec.tls for host in tls.hosts or _hosts(ingress)}


def _has_tls(host: str, tls_hosts: Collection[str]) -> bool:
    return host in tls_hosts or any(
        "*" + host[at:] in tls_hosts for at, each in enumerate(host) if each == "."
    )


def _over_http(rule: Rule, settings: Settings, has_tls: bool) -> Rule:
    redirects = settings.force_ssl_redirect or (settings.ssl_redirect and has_tls)
    if (
        redirects
        and not rule.status
        and not rule.match.path.removeprefix("(?i)").startswith(_ACME_PATH)
    ):
        return ingress_hosts.to_https(rule)
    bare = Rule(owner=rule.owner, match=rule.match, is_protected=rule.is_protected)
    return rule if settings.allow_http else replace(bare, status=403)


def _policy(shared: Policy | None, path: str, target: Target) -> Policy | None:
    """Return the policy of one path. As in ingress-nginx, ACME challenges need no login."""
    if shared is None:
        return Policy() if isinstance(target.service, ExternalRef) else None
    if shared.access and path.startswith(_ACME_PATH):
        shared = replace(shared, access=shared.access._replace(basic=None, external=None))
    if (affinity := shared.affinity) and not any(
        x.startswith("Path=") for x in affinity.attributes
    ):
        attributes = (f"Path={path if _COOKIE_PATH.fullmatch(path) else '/'}", *affinity.attributes)
        shared = replace(shared, affinity=replace(affinity, attributes=attributes))
    return shared


def _passthrough(entries: list[Entry], problems: list[Problem]) -> Iterator[tuple[str, Target]]:
    """As in ingress-nginx, the backend of the path `/` gets all connections for a host."""
    roots = {x.host: x.over_https for x in entries if x.path and x.path.path in ("", "/")}
    for host in dict.fromkeys(x.host for x in entries if x.path and not x.over_https.status):
        target = roots[host].targets[0] if host and host in roots else None
        if target is None or isinstance(target.service, ExternalRef):
            cause = f"{host or '*'} must be a host whose path / has a Service with endpoints"
            problems.append(Problem("InvalidAnnotation", f"ssl-passthrough has no effect: {cause}"))
        else:
            yield host, target


def _is_canary(ingress: Ingress) -> bool:
    """An invalid value counts as true, so that a typo does not replace the main Ingress."""
    text = ingress.metadata.annotations.get(NGINX + "canary", "false")
    return text.strip().lower() not in ("false", "f", "0")


def _is_true(ingress: Ingress, name: str) -> bool:
    """As in ingress-nginx, an invalid value counts as false."""
    return ingress.metadata.annotations.get(NGINX + name, "").strip().lower() in ("true", "t", "1")


def _hosts(ingress: Ingress) -> list[str]:
    return [*dict.fromkeys(rule.host for rule in ingress.spec.rules)] or [""]


def _settings(
    ingress: Ingress, destinations: Destinations, secrets: Secrets, problems: list[Problem]
) -> Settings:
    """Return an Ingress's settings; its routes fail closed if its annotations cannot be
    honoured.
    """
    meta = ingress.metadata
    owner = f"Ingress {meta.namespace}/{meta.name}"
    try:
        settings = annotations.parse(owner, meta, destinations, secrets)
    except Unread:
        settings = _closed_settings(ingress)
    except Invalid as error:
        effect = "the canary gets no requests" if _is_canary(ingress) else "all requests get 503"
        problems.append(Problem(error.problem.reason, f"{error}; {effect}"))
        settings = _closed_settings(ingress)
    if ingress_annotations.restricting(meta.annotations):
        return replace(settings, template=Rule(owner=owner, status=403, is_protected=True))
    return settings


def _closed_settings(ingress: Ingress) -> Settings:
    """Return settings that respond with 503, and keep the annotations' path matching mode."""
    meta = ingress.metadata
    owner = f"Ingress {meta.namespace}/{meta.name}"
    is_protected = ingress_annotations.asks_for_protection(meta.annotations)
    return Settings(
        template=Rule(owner=owner, status=503, is_protected=is_protected),
        use_regex=_is_true(ingress, "use-regex"),
        rewrite_target=meta.annotations.get(NGINX + "rewrite-target", "").strip(),
    )


def _target(
    namespace: str,
    backend: IngressBackend,
    settings: Settings,
    destinations: Destinations,
    problems: list[Problem],
) -> Target:
    service = backend.service
    try:
        if service is None:
            raise Invalid("resource backends are not supported")
        port = service.port.name or service.port.number
        target = destinations.of_service(namespace, service.name, port)
    except Invalid as error:
        problems.append(Problem("InvalidBackend", f"{error}; its requests get 503"))
        return Target(service=None)
    return replace(target, protocol=settings.protocol or target.protocol)


def _certificates(
    ingress: Ingress, cluster: Cluster, problems: list[Problem]
) -> Iterator[tuple[str, Certificate]]:
    unnamed = _hosts(ingress)
    for tls in ingress.spec.tls:
        if not tls.secret_name:
            continue
        secret = cluster.tls_secret(ingress.metadata.namespace, tls.secret_name)
        if isinstance(secret, str):
            problems.append(Problem("InvalidSecret", f"{secret}; the default certificate is used"))
        else:
            yield from ((host, secret.certificate) for host in tls.hosts or unnamed)
            if not tls.hosts:
                # only the first TLS entry without hosts applies to the Ingress's hosts
                unnamed = []


def merge(
    ingresses: Iterable[Compiled], default: Certificate, cache: dict[str, Host] | None = None
) -> tuple[tuple[Port, ...], dict[tuple[str, str], list[Problem]]]:
    """Return the ports, and the problems that each Ingress has because of another.

    With the `cache` of the last call, only the hosts that have changed are combined again.
    """
    by_age = sorted(ingresses, key=lambda each: each.age)
    problems: dict[str, dict[Problem, None]] = {}

    def report(owner: str, reason: str, message: str) -> None:
        problems.setdefault(owner, {})[Problem(reason, message)] = None

    hosts, aliases = ingress_hosts.combine(by_age, report, {} if cache is None else cache)
    mains = [each for each in by_age if not each.is_canary]
    certificates: dict[str, tuple[Certificate, str]] = {}
    for ingress in mains:
        for host, certificate in ingress.certificates:
            used, owner = certificates.setdefault(host, (certificate, ingress.owner))
            if used != certificate:
                report(ingress.owner, "Conflict", f"{host or '*'} uses the certificate of {owner}")
    by_name = {"": default} | {host: each for host, (each, _) in certificates.items()}
    by_name = {x: by_name[y] for x, y in aliases.items() if y and y in by_name} | by_name
    http = Listener(hosts=tuple(each for each, _ in hosts))
    https = Listener(hosts=tuple(each for _, each in hosts), certificates=tuple(by_name.items()))
    listeners = (https, *_tunnels(mains, https, report))
    return (
        Port(owner=OWNER, number=HTTP_PORT, addresses=(), listeners=(http,)),
        Port(owner=OWNER, number=HTTPS_PORT, addresses=(), is_tls=True, listeners=listeners),
    ), {each.age[1:]: [*problems[each.owner]] for each in by_age if each.owner in problems}


def _tunnels(by_age: list[Compiled], https: Listener, report: Report) -> Iterator[Listener]:
    """Yield the listeners for ssl-passthrough. A wildcard does not take a protected host."""
    closed = {host for each in by_age if each.closes_hosts for host in each.hosts}
    taken = set[str]()
    tunnels = dict[str, str]()
    for ingress in by_age:
        hosts = dict.fromkeys(each.host for each in ingress.entries)
        for host in (each for each in hosts if each in tunnels):
            text = f"HTTPS for {host} is passed through by the older {tunnels[host]}"
            report(ingress.owner, "Conflict", text)
        for host, target in ingress.passthrough:
            if host not in taken and host not in closed:
                tunnels[host] = ingress.owner
                yield Listener(hostname=host, passthrough=((host, (target,)),))
            elif host not in tunnels and host not in closed:
                text = f"{host} is not passed through, because an older Ingress has it"
                report(ingress.owner, "Conflict", text)
        taken.update(hosts)
    wildcards = [each for each in tunnels if each.startswith("*")]
    for virtual in (x for x in https.hosts if x.locations and x.hostname not in tunnels):
        if any(covers(each, virtual.hostname) for each in wildcards):
            yield replace(https, hostname=virtual.hostname, hosts=(virtual,))
