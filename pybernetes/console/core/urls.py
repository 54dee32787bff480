"""The URLs at which a browser on the cluster's host reaches an Ingress or an HTTPRoute."""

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
_PORTS: Final = {"http": 80, "https": 443}
_HOST: Final = re.compile(r"[a-z0-9.-]+")
_LITERAL_PATH: Final = re.compile(r"/[\w.~/-]*", re.ASCII)


def of(snapshot: Snapshot, obj: Any) -> list[str]:
    """Return http and https URLs. A wildcard host has none, and a pattern becomes the root path."""
    if isinstance(obj, Ingress):
        urls = _of_ingress(snapshot, obj)
    elif isinstance(obj, GatewayObject) and obj.resource.kind == "HTTPRoute":
        urls = _of_route(snapshot, obj)
    else:
        return []
    return [*dict.fromkeys(islice(urls, URLS_MAX))]


def _of_ingress(snapshot: Snapshot, ingress: Ingress) -> Iterator[str]:
    service = None
    address = next((each.ip or each.hostname for each in ingress.status.load_balancer.ingress), "")
    if ingress_problems.is_builtin(snapshot, ingress):
        service = snapshot.get(Service, **addresses.ingress_metadata())
        address = "localhost"
    for rule in ingress.spec.rules:
        names = {rule.host, "*." + rule.host.partition(".")[2]}
        has_tls = any(not each.hosts or names & set(each.hosts) for each in ingress.spec.tls)
        scheme = "https" if has_tls else "http"
        for each in rule.http.paths if rule.http else ():
            yield from _url(scheme, rule.host or address, _PORTS[scheme], each.path, service)


def _of_route(snapshot: Snapshot, route: GatewayObject) -> Iterator[str]:
    matches = (x for rule in objects_in(route.spec, "rules") for x in objects_in(rule, "matches"))
    paths = (each["path"].get("value") for each in matches if isinstance(each.get("path"), dict))
    path = str(next(paths, "/"))
    sections = [each.get("sectionName") for each in objects_in(route.spec, "parentRefs")]
    for namespace, name in gateways_of(route):
        gateway = snapshot.find(Ref(GATEWAYS, "Gateway", namespace, name))
        service = snapshot.get(Service, namespace, addresses.service_name(name))
        for each in objects_in(gateway.spec, "listeners") if gateway else ():
            scheme = str(each.get("protocol")).lower()
            port = each.get("port")
            is_attached = None in sections or each.get("name") in sections
            if is_attached and scheme in _PORTS and isinstance(port, int):
                default = each.get("hostname") or ("localhost" if service else "")
                for host in list_in(route.spec, "hostnames") or [default]:
                    yield from _url(scheme, str(host), port, path, service)


def _url(scheme: str, host: str, port: int, path: str, service: Service | None) -> Iterator[str]:
    if host.rpartition(".")[2] == "localhost":
        port = addresses.localhost_ports(service).get(port, port)
    if _HOST.fullmatch(host):
        authority = host if port == _PORTS[scheme] else f"{host}:{port}"
        yield f"{scheme}://{authority}{path if _LITERAL_PATH.fullmatch(path) else '/'}"
