"""Compiles Ingresses to the gateway's routing model.

The Ingress controller (`routes/ingresses.py`) and `pybernetes why` take three steps:

1. `is_managed` selects the Ingresses that the built-in controller serves.
2. `compile_ingress` compiles each on its own, so that the result can be cached.
3. `merge` combines them all into an HTTP and an HTTPS port.
"""

from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace
from typing import Final

from pybernetes.api.networking_v1 import Ingress, IngressClass
from pybernetes.contracts import ingress_annotations
from pybernetes.contracts.ingress_annotations import CLASS as BUILTIN_CLASS
from pybernetes.contracts.ingress_annotations import CONTROLLER, NGINX, NGINX_CLASS
from pybernetes.contracts.ingress_ports import CONTROLLER_NAME
from pybernetes.machinery import well_known

from ..gateway.model import (
    Certificate,
    Listener,
    Port,
    Rule,
)
from . import annotations, ingress_hosts
from .annotations import Settings
from .authentication import Secrets, Unread, unread
from .destinations import Destinations
from .ingress_compiled import Compiled, Report
from .ingress_host_builder import Host
from .ingress_locations import DEFAULT_HOST
from .ingress_rules import RuleBuilder, hosts_of, is_annotation_true, is_canary
from .references import (
    Cluster,
    Invalid,
    Problem,
    covers,
    errors_as_invalid,
)

OWNER: Final = "Ingress"
HTTP_PORT = 80
HTTPS_PORT = 443


def class_name(ingress: Ingress) -> str:
    """Return the class that an Ingress names in its spec or by annotation, or ""."""
    annotated_class = ingress.metadata.annotations.get(well_known.INGRESS_CLASS, "")
    return ingress.spec.ingress_class_name or annotated_class


def status_writers(ingress: Ingress) -> set[str]:
    """Return the field managers of the address in an Ingress's status."""
    if not ingress.status.load_balancer.ingress:
        return set()
    return {
        entry.manager for entry in ingress.metadata.managed_fields if entry.subresource == "status"
    }


def is_managed(ingress: Ingress, classes: Collection[IngressClass]) -> bool:
    """Return whether the built-in controller serves an Ingress.

    It serves one without a class, unless another class is the default or another controller has
    written its status.
    """
    if name := class_name(ingress):
        for ingress_class in classes:
            if ingress_class.metadata.name == name:
                return ingress_class.spec.controller == CONTROLLER
        return name == BUILTIN_CLASS  # it works even without its IngressClass object
    default_controllers = {
        ingress_class.spec.controller
        for ingress_class in classes
        if ingress_class.metadata.annotations.get(well_known.DEFAULT_INGRESS_CLASS) == "true"
    }
    if default_controllers:
        return CONTROLLER in default_controllers
    writers = status_writers(ingress)
    return not writers or CONTROLLER_NAME in writers  # our own name as a field manager


def missing_class(ingress: Ingress, classes: Collection[IngressClass]) -> Iterator[Problem]:
    """Yield a problem if an Ingress is not served because its IngressClass does not exist."""
    name = class_name(ingress)
    class_exists = any(ingress_class.metadata.name == name for ingress_class in classes)
    if name and not class_exists and not ingress.status.load_balancer.ingress:
        yield Problem("IngressClassNotFound", ingress_annotations.class_advice(name))


def access_hint(ingress: Ingress, urls: Collection[str]) -> str:
    """Return how to open an Ingress from the host, given the controller's localhost URLs."""
    local_hosts = [
        host for host in hosts_of(ingress) if host.endswith(".localhost") and "*" not in host
    ]
    if not local_hosts:
        return f"Served on the cluster's host at {' and '.join(urls)}, for the hosts of its rules"
    host_urls = [url.replace("localhost", host) for host in local_hosts for url in urls]
    return "Served at " + " and ".join(host_urls)


def compile_ingress(
    ingress: Ingress, cluster: Cluster, secrets: Secrets = unread, domain: str = "cluster.local"
) -> Compiled:
    """Return the rules, certificates and problems of one Ingress.

    `secrets` looks up the data of a Secret for basic auth. The default reads none, which closes an
    Ingress that needs one.
    """
    destinations = Destinations(cluster, domain)
    problems = [
        Problem("UnsupportedAnnotation", text)
        for text in ingress_annotations.warnings(ingress.metadata.annotations)
    ]
    try:
        with errors_as_invalid():
            settings = _parse_settings(ingress, destinations, secrets, problems)
            compiled = RuleBuilder(ingress, settings, destinations, problems).build()
            certificates = tuple(_load_certificates(ingress, cluster, problems))
    except Invalid as error:
        problems = [Problem("InternalError", f"{error}; its paths get 503")]
        settings = _closed_settings(ingress)
        compiled = RuleBuilder(ingress, settings, destinations=None, problems=problems).build()
        certificates = ()
    return replace(compiled, certificates=certificates, problems=tuple(dict.fromkeys(problems)))


def format_rule_owner(namespace: str, name: str) -> str:
    """Return the `Rule.owner` of an Ingress's rules, which identifies them in metrics."""
    return f"{OWNER} {namespace}/{name}"


def parse_rule_owner(owner: str) -> tuple[str, str]:
    """Return the namespace and the name in a result of `format_rule_owner`."""
    namespace, _, name = owner.removeprefix(f"{OWNER} ").partition("/")
    return namespace, name


def _parse_settings(
    ingress: Ingress, destinations: Destinations, secrets: Secrets, problems: list[Problem]
) -> Settings:
    """Return an Ingress's settings. If its annotations cannot be honoured, they close it.

    The reason for an invalid annotation is appended to `problems`.
    """
    meta = ingress.metadata
    owner = format_rule_owner(meta.namespace, meta.name)
    is_nginx = class_name(ingress) == NGINX_CLASS
    limits = annotations.NGINX_LIMITS if is_nginx else annotations.NO_LIMITS
    try:
        settings = annotations.parse(owner, meta, destinations, secrets, limits)
    except Unread:
        settings = _closed_settings(ingress)
    except Invalid as error:
        effect = "the canary gets no requests" if is_canary(ingress) else "all requests get 503"
        problems.append(Problem(error.problem.reason, f"{error}; {effect}"))
        settings = _closed_settings(ingress)
    # If an unsupported annotation restricts access, refuse every request.
    if ingress_annotations.restricting(meta.annotations):
        return replace(settings, template=Rule(owner=owner, status=403, is_protected=True))
    return settings


def _closed_settings(ingress: Ingress) -> Settings:
    """Return settings that respond with 503, and keep the annotations' path matching mode."""
    meta = ingress.metadata
    owner = format_rule_owner(meta.namespace, meta.name)
    is_protected = ingress_annotations.asks_for_protection(meta.annotations)
    return Settings(
        template=Rule(owner=owner, status=503, is_protected=is_protected),
        use_regex=is_annotation_true(ingress, "use-regex"),
        rewrite_target=meta.annotations.get(NGINX + "rewrite-target", "").strip(),
    )


def _load_certificates(
    ingress: Ingress, cluster: Cluster, problems: list[Problem]
) -> Iterator[tuple[str, Certificate]]:
    """Yield each host of `spec.tls` with its certificate; add unusable Secrets to `problems`."""
    implied_hosts = hosts_of(ingress)
    for tls in ingress.spec.tls:
        if not tls.secret_name:
            continue
        secret = cluster.tls_secret(ingress.metadata.namespace, tls.secret_name)
        if isinstance(secret, str):  # an error message
            problems.append(Problem("InvalidSecret", f"{secret}; the default certificate is used"))
            continue
        for host in tls.hosts or implied_hosts:
            yield host, secret.certificate
        if not tls.hosts:
            implied_hosts = []  # only the first TLS entry without hosts gets those of the rules


def merge(
    ingresses: Iterable[Compiled],
    default_certificate: Certificate,
    cache: dict[str, Host] | None = None,
) -> tuple[tuple[Port, ...], dict[tuple[str, str], list[Problem]]]:
    """Return the HTTP and the HTTPS port, and the problems that Ingresses cause each other.

    The problems are keyed by namespace and name. With the `cache` of the last call, only the hosts
    that have changed are combined again.
    """
    oldest_first = sorted(ingresses, key=lambda ingress: ingress.age)
    problems_by_owner: dict[str, dict[Problem, None]] = {}  # the values are ordered sets

    def report(owner: str, reason: str, message: str) -> None:
        problems_by_owner.setdefault(owner, {})[Problem(reason, message)] = None

    hosts, host_by_alias = ingress_hosts.combine(
        oldest_first, report, {} if cache is None else cache
    )
    non_canaries = [ingress for ingress in oldest_first if not ingress.is_canary]
    certificates = _merge_certificates(non_canaries, default_certificate, host_by_alias, report)
    http = Listener(hosts=tuple(host.over_http for host in hosts))
    https = Listener(
        hosts=tuple(host.over_https for host in hosts), certificates=tuple(certificates.items())
    )
    tls_listeners = (https, *_passthrough_listeners(non_canaries, https, report))
    ports = (
        Port(owner=OWNER, number=HTTP_PORT, addresses=(), listeners=(http,)),
        Port(owner=OWNER, number=HTTPS_PORT, addresses=(), is_tls=True, listeners=tls_listeners),
    )
    problems = {
        (ingress.age.namespace, ingress.age.name): list(problems_by_owner[ingress.owner])
        for ingress in oldest_first
        if ingress.owner in problems_by_owner
    }
    return ports, problems


def _merge_certificates(
    oldest_first: list[Compiled],
    default_certificate: Certificate,
    host_by_alias: dict[str, str],
    report: Report,
) -> dict[str, Certificate]:
    """Return the certificate of each host and alias. In a conflict, the oldest Ingress wins."""
    by_host = {DEFAULT_HOST: default_certificate}
    owners: dict[str, str] = {}
    for ingress in oldest_first:
        for host, certificate in ingress.certificates:
            if host not in owners:
                owners[host] = ingress.owner
                by_host[host] = certificate
            elif by_host[host] != certificate:
                message = f"{host or '*'} uses the certificate of {owners[host]}"
                report(ingress.owner, "Conflict", message)
    by_alias = {
        alias: by_host[host]
        for alias, host in host_by_alias.items()
        if host != DEFAULT_HOST and host in by_host
    }
    return by_alias | by_host


def _passthrough_listeners(
    oldest_first: list[Compiled], https: Listener, report: Report
) -> Iterator[Listener]:
    """Yield the listeners for ssl-passthrough, which only a host's oldest Ingress can enable."""
    # An unsupported annotation can restrict whole hosts. Passthrough would bypass their closing.
    closed_hosts = {
        host for ingress in oldest_first if ingress.closes_hosts for host in ingress.hosts
    }
    hosts_of_older: set[str] = set()
    passthrough_owners: dict[str, str] = {}  # by host
    for ingress in oldest_first:
        hosts = dict.fromkeys(entry.host for entry in ingress.entries)
        for host in hosts:
            if host in passthrough_owners:
                text = f"HTTPS for {host} is passed through by the older {passthrough_owners[host]}"
                report(ingress.owner, "Conflict", text)
        for host, target in ingress.passthrough:
            if host in closed_hosts:
                continue
            if host not in hosts_of_older:
                passthrough_owners[host] = ingress.owner
                yield Listener(hostname=host, passthrough=((host, (target,)),))
            elif host not in passthrough_owners:
                text = f"{host} is not passed through, because an older Ingress has it"
                report(ingress.owner, "Conflict", text)
        hosts_of_older.update(hosts)

    # A passed-through wildcard must not capture a host that restricts access, so each such host
    # gets a more specific listener that terminates TLS. Only those hosts have `locations`.
    wildcards = [host for host in passthrough_owners if host.startswith("*")]
    for virtual_host in https.hosts:
        if not virtual_host.locations or virtual_host.hostname in passthrough_owners:
            continue
        if any(covers(wildcard, virtual_host.hostname) for wildcard in wildcards):
            yield replace(https, hostname=virtual_host.hostname, hosts=(virtual_host,))
