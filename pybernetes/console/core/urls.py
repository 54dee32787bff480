"""The URLs at which a browser on the cluster's host reaches an Ingress or an HTTPRoute.

The web console shows them as links. The built-in controller also listens on localhost, possibly on
other ports than the declared ones; an annotation of its Service has that mapping.
"""

import re
from collections.abc import Iterator
from itertools import islice
from typing import Any, Final

from pybernetes.api.core_v1 import Service
from pybernetes.api.networking_v1 import Ingress
from pybernetes.diagnosis.core import ingress_problems
from pybernetes.diagnosis.core.findings import Ref
from pybernetes.diagnosis.core.gateway_objects import (
    GATEWAYS,
    GatewayObject,
    gateways_of,
    list_in,
    objects_in,
)
from pybernetes.diagnosis.core.snapshot import Snapshot
from pybernetes.services.proxy.core.routes import addresses

URLS_MAX: Final = 10
_DEFAULT_PORTS: Final = {"http": 80, "https": 443}
_LITERAL_HOST: Final = re.compile(r"[a-z0-9.-]+")
_LITERAL_PATH: Final = re.compile(r"/[\w.~/-]*", re.ASCII)


def of(snapshot: Snapshot, obj: Any) -> list[str]:
    """Return the URLs of an Ingress or an HTTPRoute.

    A wildcard host gets no URL. A path that is a regular expression is replaced by "/".
    """
    if isinstance(obj, Ingress):
        urls = _of_ingress(snapshot, obj)
    elif isinstance(obj, GatewayObject) and obj.resource.kind == "HTTPRoute":
        urls = _of_route(snapshot, obj)
    else:
        return []
    return [*dict.fromkeys(islice(urls, URLS_MAX))]


def _of_ingress(snapshot: Snapshot, ingress: Ingress) -> Iterator[str]:
    service = None
    address = next(
        (entry.ip or entry.hostname for entry in ingress.status.load_balancer.ingress), ""
    )
    if ingress_problems.is_builtin(snapshot, ingress):
        service = snapshot.get(Service, **addresses.ingress_metadata())
        address = "localhost"
    for rule in ingress.spec.rules:
        if not rule.http:
            continue
        _, _, parent_domain = rule.host.partition(".")
        names = {rule.host, f"*.{parent_domain}"}
        has_tls = any(not tls.hosts or names & set(tls.hosts) for tls in ingress.spec.tls)
        scheme = "https" if has_tls else "http"
        for entry in rule.http.paths:
            yield from _url(
                scheme, rule.host or address, _DEFAULT_PORTS[scheme], entry.path, service
            )


def _of_route(snapshot: Snapshot, route: GatewayObject) -> Iterator[str]:
    matches = (
        match for rule in objects_in(route.spec, "rules") for match in objects_in(rule, "matches")
    )
    paths = (match["path"].get("value") for match in matches if isinstance(match.get("path"), dict))
    path = str(next(paths, "/"))
    sections = [parent.get("sectionName") for parent in objects_in(route.spec, "parentRefs")]
    for namespace, name in gateways_of(route):
        gateway = snapshot.find(Ref(GATEWAYS, "Gateway", namespace, name))
        service = snapshot.get(Service, namespace, addresses.service_name(name))
        if gateway is None:
            continue
        for listener in objects_in(gateway.spec, "listeners"):
            scheme = str(listener.get("protocol")).lower()
            port = listener.get("port")
            # A parentRef without a sectionName attaches the route to every listener.
            is_attached = None in sections or listener.get("name") in sections
            if is_attached and scheme in _DEFAULT_PORTS and isinstance(port, int):
                builtin_host = "localhost" if service else ""
                default_host = listener.get("hostname") or builtin_host
                for host in list_in(route.spec, "hostnames") or [default_host]:
                    yield from _url(scheme, str(host), port, path, service)


def _url(scheme: str, host: str, port: int, path: str, service: Service | None) -> Iterator[str]:
    """Yield one URL, or nothing if the host is empty or a wildcard.

    `service` is the built-in controller's Service; None if another controller serves the URL.
    """
    if host.split(".")[-1] == "localhost":
        port = addresses.localhost_ports(service).get(port, port)
    if _LITERAL_HOST.fullmatch(host):
        authority = host if port == _DEFAULT_PORTS[scheme] else f"{host}:{port}"
        yield f"{scheme}://{authority}{path if _LITERAL_PATH.fullmatch(path) else '/'}"
