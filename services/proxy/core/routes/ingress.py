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
    Certificate,
    Listener,
    Match,
    PathChange,
    Port,
    Redirect,
    Rule,
    ServicePortRef,
    Target,
    VirtualHost,
)
from . import annotations
from .annotations import Settings
from .references import (
    REGEXES_MAX,
    TOO_MANY_REGEXES,
    Age,
    Cluster,
    Invalid,
    Problem,
    age,
    checked_regex,
    errors_as_invalid,
    service_port,
)
from .rules import APP_PROTOCOLS

OWNER: Final = "Ingress"
HTTP_PORT, HTTPS_PORT = 80, 443
_IS_DEFAULT: Final = "ingressclass.kubernetes.io/is-default-class"
_OLD_CLASS: Final = "kubernetes.io/ingress.class"
_ACME_PATH: Final = "/.well-known/acme-challenge"
_TO_HTTPS: Final = Redirect(status=308, scheme="https")
_STEM: Final = re.compile(r"(?:[^\\.^$*+?()\[{|](?![*?{])){0,200}")
"""The literal text that all matches of a regular expression without alternatives start with."""


class Entry(NamedTuple):
    """One path of one host."""

    host: str
    rank: tuple[int, int]
    """Lower ranks are tried first."""
    over_http: Rule
    over_https: Rule
    is_implied: bool = False
    """The Ingress does not name this host and path, so being overridden is not a conflict."""


@dataclass(frozen=True, slots=True)
class Compiled:
    """The rules, certificates and problems of one Ingress."""

    age: Age
    entries: tuple[Entry, ...]
    certificates: tuple[tuple[str, Certificate], ...]
    problems: tuple[Problem, ...]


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


def compile_ingress(ingress: Ingress, cluster: Cluster) -> Compiled:
    """Return the rules, certificates and problems of one Ingress."""
    try:
        with errors_as_invalid():
            return _compile(ingress, cluster)
    except Invalid as error:
        settings, entries = _closed_settings(ingress), []
        for rule in ingress.spec.rules:
            for path in rule.http.paths if rule.http else ():
                closed = replace(settings.template, match=_stem_match(path, settings))
                entries.append(Entry(rule.host, _rank(path), closed, closed))
        problem = Problem("InternalError", f"{error}; its paths get 503")
        return Compiled(age(ingress.metadata), tuple(entries), (), (problem,))


def _compile(ingress: Ingress, cluster: Cluster) -> Compiled:
    meta, spec = ingress.metadata, ingress.spec
    problems = [
        Problem("UnsupportedAnnotation", text)
        for text in ingress_annotations.warnings(meta.annotations)
    ]
    settings = _settings(ingress, problems)
    tls_hosts = {host for tls in spec.tls for host in tls.hosts}
    if not all(tls.hosts for tls in spec.tls):
        tls_hosts.update(_hosts(ingress))
    entries: list[Entry] = []

    def add(host: str, rank: tuple[int, int], rule: Rule, *, is_implied: bool = False) -> None:
        has_tls = host in tls_hosts or any(
            "*" + host[at:] in tls_hosts for at, each in enumerate(host) if each == "."
        )
        redirects = settings.force_ssl_redirect or (settings.ssl_redirect and has_tls)
        http_rule = rule
        if redirects and not rule.status and not rule.match.path.startswith(_ACME_PATH):
            http_rule = Rule(owner=rule.owner, match=rule.match, redirect=_TO_HTTPS)
        elif not settings.allow_http:
            http_rule = Rule(owner=rule.owner, match=rule.match, status=403)
        entries.append(Entry(host, rank, http_rule, rule, is_implied))

    def forwarding(backend: IngressBackend) -> Rule:
        target = _target(meta.namespace, backend, settings, cluster, problems)
        return replace(settings.template, targets=(target,))

    for host in _hosts(ingress) if settings.app_root else ():
        to_root = Redirect(path=PathChange(kind="full", value=settings.app_root))
        root = Match(path="/", path_type="exact")
        add(host, (-1, 0), replace(settings.template, match=root, redirect=to_root))
    regexes = 0
    for rule in spec.rules:
        for path in rule.http.paths if rule.http else ():
            try:
                if _is_regex(path, settings) and (regexes := regexes + 1) > REGEXES_MAX:
                    raise Invalid(TOO_MANY_REGEXES)
                match, rewrite = _match(path, settings)
            except Invalid as error:
                problems.append(Problem("InvalidPath", f"path {path.path!r}: {error}"))
                if not settings.template.status:
                    continue
                match, rewrite = _stem_match(path, settings), None
            path_rule = replace(forwarding(path.backend), match=match, rewrite_path=rewrite)
            add(rule.host, _rank(path), path_rule)
    if spec.default_backend is not None:
        fallback = forwarding(spec.default_backend)
        for host in dict.fromkeys((*_hosts(ingress), "")):
            add(host, (3 if spec.rules else 2, 0), fallback, is_implied=bool(spec.rules))
    certificates = tuple(_certificates(ingress, cluster, problems))
    return Compiled(age(meta), tuple(entries), certificates, tuple(dict.fromkeys(problems)))


def _hosts(ingress: Ingress) -> list[str]:
    return [*dict.fromkeys(rule.host for rule in ingress.spec.rules)] or [""]


def _settings(ingress: Ingress, problems: list[Problem]) -> Settings:
    """Return an Ingress's settings; its routes fail closed if its annotations cannot be
    honoured.
    """
    meta = ingress.metadata
    owner = f"Ingress {meta.namespace}/{meta.name}"
    try:
        settings = annotations.parse(owner, meta.annotations)
    except Invalid as error:
        problems.append(Problem(error.problem.reason, f"{error}; all requests get 503"))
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
        use_regex=nginx + "use-regex" in meta.annotations,
        rewrite_target="" if target is None else "/$1" if "$" in target else "/",
    )


def _rank(path: HTTPIngressPath) -> tuple[int, int]:
    return 0 if path.path_type == "Exact" else 1, -len(path.path.rstrip("/"))


def _is_regex(path: HTTPIngressPath, settings: Settings) -> bool:
    """As in ingress-nginx, a rewrite enables regular expressions."""
    target = settings.rewrite_target
    is_pattern = "$" in target or bool(target and re.search(r"[()\[*+?|$]", path.path))
    return path.path_type != "Exact" and (settings.use_regex or is_pattern)


def _literal_match(path: HTTPIngressPath) -> Match:
    if path.path_type == "Exact":
        return Match(path=path.path or "/", path_type="exact")
    return Match(path=path.path.rstrip("/") or "/")


def _stem_match(path: HTTPIngressPath, settings: Settings) -> Match:
    """Return a match that includes all requests for a path, even if its regex is invalid."""
    if not _is_regex(path, settings):
        return _literal_match(path)
    stem_match, depth = _STEM.match(path.path), 0
    stem = stem_match[0] if stem_match else ""
    for token in re.findall(r"\\.|\[[^\]]{0,200}\]|[()|]", path.path):
        depth += (token == "(") - (token == ")")
        if token == "|" and depth <= 0:
            stem = ""
    return Match(path=f"(?i)(?:{re.escape(stem)})", path_type="regex")


def _match(path: HTTPIngressPath, settings: Settings) -> tuple[Match, PathChange | None]:
    """As in ingress-nginx, regular expressions ignore case."""
    text, target = path.path or "/", settings.rewrite_target
    if _is_regex(path, settings):
        match = Match(path=checked_regex(f"(?i){text}"), path_type="regex")
    else:
        match = _literal_match(path)
    if target in ("", text):
        return match, None
    if match.path_type == "regex":
        return match, PathChange(kind="template", value=target)
    return match, PathChange(kind="full", value=re.sub(r"\$[1-9]", "", target) or "/")


def _target(
    namespace: str,
    backend: IngressBackend,
    settings: Settings,
    cluster: Cluster,
    problems: list[Problem],
) -> Target:
    service = backend.service
    try:
        if service is None:
            raise Invalid("resource backends are not supported")
        port = service_port(
            cluster, namespace, service.name, service.port.name or service.port.number
        )
    except Invalid as error:
        problems.append(Problem("InvalidBackend", f"{error}; its requests get 503"))
        return Target(service=None)
    protocol = settings.protocol or APP_PROTOCOLS.get(port.app_protocol or "", "http")
    return Target(service=ServicePortRef(namespace, service.name, port.name), protocol=protocol)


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
    for ingress in sorted(ingresses, key=lambda each: each.age):
        messages: list[str] = []
        _, namespace, name = ingress.age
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
        Port(owner=OWNER, number=HTTPS_PORT, addresses=(), is_tls=True, listeners=(https,)),
    ), conflicts


def _virtual_host(host: str, rules: Iterable[Rule]) -> VirtualHost:
    return VirtualHost(hostname=host, rules=tuple(rules), is_one_label=True)
