"""Compiles Ingresses: each on its own, then all together into an HTTP and an HTTPS port."""

import re
from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace
from typing import Final, NamedTuple

from pybernetes.api.networking_v1 import HTTPIngressPath, Ingress, IngressBackend, IngressClass
from pybernetes.machinery import ingress_annotations
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.ingress_annotations import CLASS, CONTROLLER
from pybernetes.machinery.ingress_ports import CONTROLLER_NAME

from ..gateway.model import (
    Canary,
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
    VirtualHost,
)
from . import annotations, ingress_paths
from .annotations import Settings
from .authentication import Secrets, Unread, unread
from .destinations import Destinations
from .references import (
    REGEXES_MAX,
    TOO_MANY_REGEXES,
    Age,
    Cluster,
    Invalid,
    Problem,
    age,
    errors_as_invalid,
)

OWNER: Final = "Ingress"
HTTP_PORT, HTTPS_PORT = 80, 443
_IS_DEFAULT: Final = "ingressclass.kubernetes.io/is-default-class"
_OLD_CLASS: Final = "kubernetes.io/ingress.class"
_ACME_PATH: Final = "/.well-known/acme-challenge"
_TO_HTTPS: Final = Redirect(status=308, scheme="https")
_COOKIE_PATH: Final = re.compile(r"[\w/.~%-]+", re.ASCII)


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


@dataclass(frozen=True, slots=True)
class Compiled:
    """The rules, certificates and problems of one Ingress."""

    age: Age
    entries: tuple[Entry, ...]
    certificates: tuple[tuple[str, Certificate], ...]
    problems: tuple[Problem, ...]
    is_canary: bool = False
    canary: Canary | None = None
    """None if the Ingress is no canary, or an invalid one."""
    passthrough: tuple[tuple[str, Target], ...] = ()
    """The hosts whose TLS connections go to a backend."""


def class_name(ingress: Ingress) -> str:
    """Return the class that an Ingress names, if any."""
    return ingress.spec.ingress_class_name or ingress.metadata.annotations.get(_OLD_CLASS, "")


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
        if each.metadata.annotations.get(_IS_DEFAULT) == "true"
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
    try:
        with errors_as_invalid():
            return _compile(ingress, cluster, secrets, Destinations(cluster, domain))
    except Invalid as error:
        settings, entries = _closed_settings(ingress), []
        for rule in ingress.spec.rules:
            for path in rule.http.paths if rule.http else ():
                closed = replace(settings.template, match=ingress_paths.stem_match(path, settings))
                entries.append(Entry(rule.host, ingress_paths.rank(path), closed, closed))
        problem = Problem("InternalError", f"{error}; its paths get 503")
        return Compiled(age(ingress.metadata), tuple(entries), (), (problem,), _is_canary(ingress))


def _compile(
    ingress: Ingress, cluster: Cluster, secrets: Secrets, destinations: Destinations
) -> Compiled:
    meta, spec = ingress.metadata, ingress.spec
    problems = [
        Problem("UnsupportedAnnotation", text)
        for text in ingress_annotations.warnings(meta.annotations)
    ]
    settings = _settings(ingress, destinations, secrets, problems)
    entries, tls_hosts = [*_www_redirects(ingress, settings)], _tls_hosts(ingress)

    def add(host: str, rank: tuple[int, int], rule: Rule, path: HTTPIngressPath | None) -> None:
        is_implied = path is None and bool(rule.targets and spec.rules)  # the default backend
        http_rule = _over_http(rule, settings, _has_tls(host, tls_hosts))
        entries.append(Entry(host, rank, http_rule, rule, is_implied, path))

    def forwarding(backend: IngressBackend, path: str) -> Rule:
        target = _target(meta.namespace, backend, settings, destinations, problems)
        policy = _policy(settings.template.policy, path, target)
        return replace(settings.template, targets=(target,), policy=policy)

    for host in _hosts(ingress) if settings.app_root else ():
        to_root = Redirect(path=PathChange(kind="full", value=settings.app_root))
        root = Match(path="/", path_type="exact")
        root_rule = replace(settings.template, match=root, redirect=to_root, policy=None)
        add(host, (-1, 0), root_rule, None)
    regexes = 0
    for rule in spec.rules:
        for path in rule.http.paths if rule.http else ():
            try:
                if (
                    ingress_paths.is_regex(path, settings)
                    and (regexes := regexes + 1) > REGEXES_MAX
                ):
                    raise Invalid(TOO_MANY_REGEXES)
                match, rewrite = ingress_paths.match_and_rewrite(path, settings)
            except Invalid as error:
                problems.append(Problem("InvalidPath", f"path {path.path!r}: {error}"))
                if settings.template.status or settings.template.is_protected:
                    status = settings.template.status or 503
                    stem = ingress_paths.stem_match(path, settings)
                    closed = replace(settings.template, match=stem, status=status)
                    add(rule.host, ingress_paths.rank(path), closed, path)
                continue
            path_rule = replace(
                forwarding(path.backend, path.path), match=match, rewrite_path=rewrite
            )
            add(rule.host, ingress_paths.rank(path), path_rule, path)
    if spec.default_backend is not None:
        fallback = forwarding(spec.default_backend, "/")
        for host in dict.fromkeys((*_hosts(ingress), "")):
            add(host, (3 if spec.rules else 2, 0), fallback, None)
    certificates = tuple(_certificates(ingress, cluster, problems))
    passthrough = tuple(_passthrough(entries, problems)) if settings.passes_tls else ()
    return Compiled(
        age(meta),
        tuple(entries),
        certificates,
        tuple(dict.fromkeys(problems)),
        _is_canary(ingress),
        None if settings.template.status else settings.canary,
        passthrough,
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
    bare = Rule(owner=rule.owner, match=rule.match, is_protected=rule.is_protected)
    if (
        redirects
        and not rule.status
        and not rule.match.path.removeprefix("(?i)").startswith(_ACME_PATH)
    ):
        return replace(bare, redirect=_TO_HTTPS)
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
    text = ingress.metadata.annotations.get(ingress_annotations.NGINX + "canary", "false")
    return text.strip().lower() not in ("false", "f", "0")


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
    unsupported = ingress_annotations.unsupported(meta.annotations)
    if any(ingress_annotations.restricts_access(x, meta.annotations[x]) for x in unsupported):
        return replace(settings, template=Rule(owner=owner, status=403))
    return settings


def _closed_settings(ingress: Ingress) -> Settings:
    """Return settings that respond with 503, and keep the annotations' path matching mode."""
    meta, nginx = ingress.metadata, ingress_annotations.NGINX
    target = meta.annotations.get(nginx + "rewrite-target")
    return Settings(
        template=Rule(owner=f"Ingress {meta.namespace}/{meta.name}", status=503),
        use_regex=meta.annotations.get(nginx + "use-regex", "false") != "false",
        rewrite_target=(target or "").strip(),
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
    ingresses: Iterable[Compiled], default: Certificate
) -> tuple[tuple[Port, ...], dict[tuple[str, str], list[Problem]]]:
    """Return the ports, and the conflicts of each Ingress that lost one to an older Ingress."""
    hosts: dict[str, dict[tuple[int, Match], Entry]] = {}
    certificates: dict[str, tuple[Certificate, str]] = {}
    conflicts: dict[tuple[str, str], list[Problem]] = {}
    passthrough: dict[str, tuple[Target, str]] = {}
    by_age = sorted(ingresses, key=lambda each: each.age)
    for ingress in (each for each in by_age if not each.is_canary):
        _, namespace, name = ingress.age
        messages = [
            f"HTTPS for {host} is passed through by the older Ingress {passthrough[host][1]}"
            for host in dict.fromkeys(each.host for each in ingress.entries)
            if host in passthrough
        ]
        for host, target in ingress.passthrough:
            if host not in hosts:
                passthrough[host] = target, f"{namespace}/{name}"
            elif host not in passthrough:
                messages.append(f"{host} is not passed through, because an older Ingress has it")
        for entry in ingress.entries:
            rule = entry.over_https
            winner = hosts.setdefault(entry.host, {}).setdefault((entry.rank[0], rule.match), entry)
            if winner.over_https.owner != rule.owner and not entry.is_implied:
                location = f"{entry.host or '*'}{rule.match.path}"
                messages.append(f"{location} is served by the older {winner.over_https.owner}")
        for host, certificate in ingress.certificates:
            used, owner = certificates.setdefault(host, (certificate, f"{namespace}/{name}"))
            if used != certificate:
                messages.append(f"{host or '*'} uses the certificate of Ingress {owner}")
        if messages:
            conflicts[namespace, name] = [Problem("Conflict", text) for text in messages]
    for ingress in by_age:
        if problems := [*_attach_canary(ingress, hosts)]:
            conflicts[ingress.age[1:]] = problems
    tunnels = [
        Listener(hostname=host, passthrough=((host, (target,)),))
        for host, (target, _) in passthrough.items()
    ]
    http_hosts, secure = [], []
    for host, by_match in hosts.items():
        entries = sorted(by_match.values(), key=lambda each: each.rank)
        http_hosts.append(_virtual_host(host, (each.over_http for each in entries)))
        secure.append(_virtual_host(host, (each.over_https for each in entries)))
    by_name = {"": default} | {host: each for host, (each, _) in certificates.items()}
    http = Listener(hosts=tuple(http_hosts))
    https = Listener(hosts=tuple(secure), certificates=tuple(by_name.items()))
    return (
        Port(owner=OWNER, number=HTTP_PORT, addresses=(), listeners=(http,)),
        Port(
            owner=OWNER, number=HTTPS_PORT, addresses=(), is_tls=True, listeners=(https, *tunnels)
        ),
    ), conflicts


def _attach_canary(
    ingress: Compiled, hosts: dict[str, dict[tuple[int, Match], Entry]]
) -> Iterator[Problem]:
    """Add a canary's backends to the entries with the same host and path, or yield why not."""
    if ingress.canary is None:
        return
    for entry in (each for each in ingress.entries if each.over_https.targets):
        entries, location = hosts.get(entry.host, {}), _location(entry)
        key = next(
            (x for x, y in entries.items() if y.over_https.targets and _location(y) == location),
            None,
        )
        subject = f"the canary for {entry.host or '*'}{location[0]} gets no requests"
        if key is None:
            if not entry.is_implied:
                cause = "no other Ingress serves this host, path and pathType"
                yield Problem("InvalidCanary", f"{subject}: {cause}")
            continue
        main, own = entries[key], entry.over_https.policy or Policy()
        rule, policy = main.over_https, main.over_https.policy or Policy()
        if policy.canary is not None:
            yield Problem("Conflict", f"{subject}: {rule.owner} has an older canary")
        elif own.access not in (None, policy.access):
            yield Problem("InvalidCanary", f"{subject}: {rule.owner} restricts access differently")
        else:
            target = replace(entry.over_https.targets[0], protocol=rule.targets[0].protocol)
            policy = replace(policy, canary=replace(ingress.canary, target=target))
            split = replace(rule, policy=policy)
            over_http = split if main.over_http is rule else main.over_http
            entries[key] = main._replace(over_http=over_http, over_https=split)


def _location(entry: Entry) -> tuple[str, str | None]:
    return (entry.path.path or "/", entry.path.path_type) if entry.path else ("", None)


def _virtual_host(host: str, rules: Iterable[Rule]) -> VirtualHost:
    return VirtualHost(hostname=host, rules=tuple(rules), is_one_label=True)
