"""Decides where a Gateway or the Ingress controller listens, for `routes/publisher.py`.

Each gets a LoadBalancer Service, at whose IPs the gateway listens itself. Each also gets ports on
the host's 127.0.0.1, so that a browser can reach it. These may have other numbers: `host_ports`
maps the number of a listener, such as 80, to its port there, such as 8080.
"""

import hashlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import field, replace
from functools import partial
from typing import Final

from pybernetes.api.core_v1 import EndpointAddress, EndpointPort, Endpoints, EndpointSubset, Service
from pybernetes.api.meta_v1 import ObjectMeta, OwnerReference
from pybernetes.contracts import ingress_ports
from pybernetes.contracts.ingress_ports import CONTROLLER_NAME, LOCALHOST_HOSTS, LOCALHOST_PORTS
from pybernetes.machinery import names, well_known
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ..gateway.model import Port, Rule, ValueMatch, VirtualHost
from .objects import Infrastructure, Object

_GATEWAY_NAME_LABEL: Final = "gateway.networking.k8s.io/gateway-name"
_SERVICE_SUFFIX: Final = "-pybernetes"
_WELL_KNOWN_PORTS: Final = {"http": 80, "https": 443}
_NAME_PREFIX_MAX: Final = 40
LOCALHOST_HOSTS_MAX: Final = 500
"""The most host names in a Service's annotation; they fit in half of the 256 KiB limit."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Published:
    """The addresses at which a Gateway or the Ingress controller can be reached."""

    address: str = ""
    urls: tuple[str, ...] = ()
    """The URLs that are reachable from the host."""
    error: str = ""
    """The reason why the Service does not exist, if any."""
    unbound: Mapping[int, str] = field(default_factory=dict)
    """Bind errors by port number."""

    @property
    def summary(self) -> str:
        """A human-readable description of the addresses."""
        on_host = f"; on the cluster's host at {' and '.join(self.urls)}" if self.urls else ""
        return f"Served at {self.address}{on_host}"


def ingress_metadata() -> Json:
    """Return the metadata of the Ingress controller's Service."""
    namespace, name = ingress_ports.SERVICE
    return {"namespace": namespace, "name": name}


def service_name(gateway_name: str) -> str:
    """Return the name of a Gateway's Service, which must be a DNS label."""
    name_errors = names.dns1035_label_errors(gateway_name + _SERVICE_SUFFIX)
    if not name_errors:
        return gateway_name + _SERVICE_SUFFIX
    digest = hashlib.sha256(gateway_name.encode()).hexdigest()[:8]
    return f"gw-{gateway_name.replace('.', '-')[:_NAME_PREFIX_MAX]}{_SERVICE_SUFFIX}-{digest}"


def gateway_metadata(gateway: Object, api_version: str, infrastructure: Infrastructure) -> Json:
    """Return the metadata of a Gateway's Service."""
    meta = gateway.metadata
    label_errors = names.label_value_errors(meta.name)
    name_label = {} if label_errors else {_GATEWAY_NAME_LABEL: meta.name}
    owner = {"apiVersion": api_version, "kind": "Gateway", "name": meta.name, "uid": meta.uid}
    return {
        "namespace": meta.namespace,
        "name": service_name(meta.name),
        "labels": infrastructure.labels | name_label,
        "annotations": infrastructure.annotations,
        "ownerReferences": [owner | {"controller": True}],
    }


def service_for(
    metadata: Json,
    numbers: Iterable[int],
    host_ports: Mapping[int, int] | None,
    hosts: Sequence[str],
) -> Json:
    """Return the LoadBalancer Service that provides an address for the listener ports `numbers`.

    `host_ports` and the `.localhost` names in `hosts` are recorded in annotations. The label keeps
    the L4 proxy away, because the HTTP gateway listens at the address itself.
    """
    annotations = dict(metadata.get("annotations", {}))
    if host_ports is not None:
        pairs = (f"{number}={port}" for number, port in sorted(host_ports.items()))
        annotations[LOCALHOST_PORTS] = ",".join(pairs)
    if hosts:
        annotations[LOCALHOST_HOSTS] = ",".join(hosts)
    labels = metadata.get("labels", {}) | {well_known.PROXY_NAME: CONTROLLER_NAME}
    ports = [
        {"name": _port_name(number), "port": number, "protocol": "TCP"}
        for number in sorted(numbers)
    ]
    return {
        "metadata": metadata | {"labels": labels, "annotations": annotations},
        "spec": {"type": "LoadBalancer", "allocateLoadBalancerNodePorts": False, "ports": ports},
    }


def endpoints_for(
    service: Service | None, ports: Iterable[Port], listening_ports: Mapping[int, int]
) -> Endpoints | None:
    """Return the Endpoints of a Service: its ClusterIP, where the gateway itself listens.

    `listening_ports` maps each port's number to the one on which the gateway really listens.
    Clients such as Knative probe the Endpoints, and choose the port by its `appProtocol`.
    """
    ips = addresses_of(service)
    if service is None or not ips:
        return None
    cluster_ip = ips[-1]
    meta = service.metadata
    owner = OwnerReference(api_version="v1", kind="Service", name=meta.name, uid=meta.uid)
    endpoint_ports = tuple(
        EndpointPort(
            name=_port_name(port.number),
            port=listening_ports[port.number],
            protocol="TCP",
            app_protocol="https" if port.is_tls else "http",
        )
        for port in ports
    )
    return Endpoints(
        metadata=ObjectMeta(
            name=meta.name,
            namespace=meta.namespace,
            labels={well_known.PROXY_NAME: CONTROLLER_NAME},
            owner_references=(owner,),
        ),
        subsets=(
            EndpointSubset(addresses=(EndpointAddress(ip=cluster_ip),), ports=endpoint_ports),
        ),
    )


def has_endpoints(current: Endpoints | None, desired: Endpoints) -> bool:
    """Return whether Endpoints match the desired ones from `endpoints_for`."""
    return (
        current is not None
        and current.subsets == desired.subsets
        and desired.metadata.owner_references[0] in current.metadata.owner_references
    )


def _port_name(number: int) -> str:
    return f"tcp-{number}"


def is_managed(service: Service) -> bool:
    """Return whether this controller manages a Service."""
    return service.metadata.labels.get(well_known.PROXY_NAME) == CONTROLLER_NAME


def is_up_to_date(service: Service, desired: Json) -> bool:
    """Return whether a Service matches the desired one from `service_for`."""
    meta = service.metadata
    spec = desired["spec"]
    return (
        desired["metadata"]["labels"].items() <= meta.labels.items()
        and desired["metadata"]["annotations"].items() <= meta.annotations.items()
        and {port["port"] for port in spec["ports"]} <= {port.port for port in service.spec.ports}
        and service.spec.type == spec["type"]
    )


def localhost_ports(service: Service | None) -> dict[int, int]:
    """Return the ports on 127.0.0.1 that a Service's annotation names."""
    return ingress_ports.localhost_ports(service.metadata.annotations) if service else {}


def localhost_hosts(ports: Iterable[Port]) -> list[str]:
    """Return the host names under `.localhost` that the ports serve."""
    hosts: set[str] = set()
    for port in ports:
        for listener in port.listeners:
            hosts.update(host.hostname for host in listener.hosts)
            hosts.update(name for name, _ in listener.passthrough)
    return sorted(host for host in hosts if host.endswith(".localhost"))[:LOCALHOST_HOSTS_MAX]


def addresses_of(service: Service | None) -> list[str]:
    """Return a Service's IPv4 addresses; the first is published, the last is the ClusterIP."""
    if service is None:
        return []
    ips = [ingress.ip for ingress in service.status.load_balancer.ingress]
    ips.append(service.spec.cluster_ip)
    # Drop duplicates, IPv6 addresses, and the values "" and "None".
    return list(dict.fromkeys(ip for ip in ips if "." in ip and ":" not in ip))


def urls(ports: Iterable[Port], host_ports: Mapping[int, int]) -> Iterator[str]:
    """Yield the URL of each port on the host; any subdomain of `localhost` works too."""
    for port in ports:
        if (number := host_ports.get(port.number)) is not None:
            scheme = "https" if port.is_tls else "http"
            suffix = "" if number == _WELL_KNOWN_PORTS[scheme] else f":{number}"
            yield f"{scheme}://localhost{suffix}"


def with_addresses(
    ports: Sequence[Port],
    ips: Sequence[str],
    listening_ports: Mapping[int, int],
    aliases: Mapping[int, int],
) -> Iterator[Port]:
    """Yield copies of the ports that listen on `ips`, with their redirects adjusted to match.

    `listening_ports` maps each port's number to the one to listen on, such as `{80: 8080}`. Ports
    that are not in it are left out. `aliases` maps a port's number to a second number, under which
    some clients reach the same listeners.
    """
    moved = {old: new for old, new in listening_ports.items() if old != new}
    for port in ports:
        listening_port = listening_ports.get(port.number)
        if not ips or listening_port is None:
            continue
        listeners = port.listeners
        if moved or aliases:
            remap = partial(_remap_host, listener_port=port.number, moved=moved, aliases=aliases)
            listeners = tuple(
                replace(listener, hosts=tuple(map(remap, listener.hosts))) for listener in listeners
            )
        addresses = tuple((ip, listening_port) for ip in ips)
        yield replace(port, number=listening_port, addresses=addresses, listeners=listeners)


def _remap_host(
    host: VirtualHost, listener_port: int, moved: Mapping[int, int], aliases: Mapping[int, int]
) -> VirtualHost:
    """Return a copy of a virtual host whose redirects name a port that the client can reach.

    For example, with `moved={443: 8443}`, a redirect to https://app.localhost leads to port 8443.
    If `aliases` changes a rule's redirect, the rule is preceded by a copy with that change, which
    matches only the clients that came through the alias.
    """

    def remap(rules: Iterable[Rule]) -> Iterator[Rule]:
        for rule in rules:
            aliased = (
                _remap_rule(rule, listener_port, aliases) if listener_port in aliases else rule
            )
            if aliased is not rule:
                # The port in the Host header shows that a client has come through the alias.
                via_alias = ValueMatch(
                    name="host", value=f".*:{aliases[listener_port]}", is_regex=True
                )
                match = replace(rule.match, headers=(*rule.match.headers, via_alias))
                yield replace(aliased, match=match)
            yield _remap_rule(rule, listener_port, moved)

    if not any(rule.redirect for rule in host.rules + host.locations):
        return host
    return replace(host, rules=tuple(remap(host.rules)), locations=tuple(remap(host.locations)))


def _remap_rule(rule: Rule, listener_port: int, moved: Mapping[int, int]) -> Rule:
    """Return a rule whose redirect follows a moved port; the same object if nothing changes."""
    redirect = rule.redirect
    if redirect is None or redirect.location:  # `location` is a complete URL, which is kept
        return rule
    _, _, top_level_domain = redirect.hostname.rpartition(".")
    if top_level_domain not in ("", "localhost"):  # "" keeps the request's host
        return rule  # it may lead to another server
    old_port = redirect.port or _WELL_KNOWN_PORTS.get(redirect.scheme, listener_port)
    if old_port not in moved:
        return rule
    return replace(rule, redirect=replace(redirect, port=moved[old_port]))
