"""Gives a Gateway or the Ingress controller its Service and localhost ports, and serves them.

Where several machines serve them (`--ingress-address`), each writes the Services and the status.
These therefore hold nothing machine-specific, and a port that one machine cannot use only causes an
Event.
"""

import random
import socket
from collections.abc import Container, Iterator, Sequence
from dataclasses import field, replace
from functools import partial

import msgspec
import orjson

from pybernetes.api.core_v1 import Endpoints, Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.client.kinds import key_of
from pybernetes.contracts import ingress_ports
from pybernetes.linux.files import replace_file
from pybernetes.linux.rootless_network import port_on_host
from pybernetes.logs import get_logger
from pybernetes.machinery import errors, well_known
from pybernetes.machinery.names import PORT_MAX
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ..config import reserved_fronts
from ..core.gateway.model import Port
from ..core.routes import addresses
from ..core.routes.addresses import Published
from ..core.table import LOOPBACK, Front
from ..gateway.server import GatewayServer
from ..relay.sockets import Place
from .lookups import Key, Lookups
from .wiring import Proxy
from .writer import Writer

FALLBACK_PORTS_MAX = 200
"""How many ports after the first fallback are tried."""

log = get_logger("routes")


@dataclass(slots=True)
class _Owner:
    key: Key
    """The key that is marked dirty when the owner must be republished."""
    ports: tuple[Port, ...] = ()
    on_host: dict[int, int] = field(default_factory=dict)
    is_fixed: bool = False
    service: Service | None = None
    numbers: tuple[int, ...] = ()
    on_machine: tuple[int, ...] = ()
    """The subset of `numbers` that is served at the machine's address."""
    warnings: frozenset[str] = frozenset()
    urls: tuple[str, ...] = ()
    unbound: dict[tuple[str, int], str] = field(default_factory=dict)
    applied: Json | None = None
    error: str = ""
    """Why the last write of the Service failed."""


class Publisher:
    """Publishes Gateway and Ingress ports through the gateway server, which it owns."""

    def __init__(
        self, proxy: Proxy, claimed: Container[Front], lookups: Lookups, writer: Writer
    ) -> None:
        self._proxy = proxy
        self._claimed = claimed
        self._lookups = lookups
        self._writer = writer
        self._machine = proxy.config.ingress_address
        self._reserved = reserved_fronts(proxy.config)
        self._owners: dict[str, _Owner] = {}
        self._claimants: dict[int, dict[str, tuple[str, str]]] = {}
        """For each port of the machine's address, the owners that request it, with their age."""
        selector = f"{well_known.PROXY_NAME}={ingress_ports.CONTROLLER_NAME}"
        self._endpoints = proxy.informers.of(Endpoints, label_selector=selector)
        lookups.follow(self._endpoints, lookups.changed)
        self.server = GatewayServer(
            proxy.engine.network,
            proxy.informers.of(EndpointSlice),
            proxy.load,
            proxy.outliers,
            random.SystemRandom(),
            proxy.tasks,
            self._report,
        )

    def publish(
        self,
        name: str,
        key: Key,
        metadata: Json,
        ports: Sequence[Port],
        fixed: dict[int, int] | None = None,
    ) -> Published:
        """Serve an owner's ports at the addresses of the Service that `metadata` describes.

        `fixed` are the localhost ports that the user chose. Call it within `Lookups.reading(key)`.
        """
        owner = self._owners.setdefault(name, _Owner(key))
        service = self._lookups.service(metadata["namespace"], metadata["name"])
        subject = f"Service {metadata['namespace']}/{metadata['name']}"
        if service is not None and not addresses.is_managed(service):
            self.withdraw(name)
            return Published(error=f"{subject} already exists, and is not managed by Pybernetes")
        numbers = [each.number for each in ports]
        owner.is_fixed = bool(fixed)
        owner.on_host = fixed or self._localhost_ports(owner, numbers, service)
        owner.service, ips = service, addresses.addresses_of(service)
        owner.on_machine = self._machine_ports(name, owner, numbers if service else [])
        at_service, from_host = self._service_ports(ips, numbers)
        hosts = addresses.localhost_hosts(ports)
        # Pods resolve these hosts to the ClusterIP, and use the same ports as the browser.
        on_host = owner.on_host if hosts and not self._machine else {}
        for_pods = {x: y for x, y in on_host.items() if y not in at_service.values()}
        bound_ports = (
            *addresses.with_addresses(ports, ips, at_service, from_host),
            *(
                replace(each, is_for_pods=True)
                for each in addresses.with_addresses(ports, ips[-1:], for_pods, {})
            ),
            *addresses.with_addresses(ports, [LOOPBACK], owner.on_host, {}),
            *addresses.with_addresses(ports, [self._machine], {x: x for x in owner.on_machine}, {}),
        )
        listening = {address for port in bound_ports for address in port.addresses}
        owner.unbound = {x: reason for x, reason in owner.unbound.items() if x in listening}
        if bound_ports != owner.ports:
            owner.ports = bound_ports
            self.server.apply(name, bound_ports)
        bound = {x: y for x, y in owner.on_host.items() if (LOOPBACK, y) not in owner.unbound}
        if (urls := tuple(addresses.urls(ports, bound))) != owner.urls:
            owner.urls = urls
            self._save_urls()
        desired = addresses.service_for(
            metadata, numbers, None if self._machine else owner.on_host, hosts
        )
        self._writer.add(_service_key(metadata), partial(self._apply_service, owner, desired))
        if endpoints := addresses.endpoints_for(service, ports, at_service):
            self._set_endpoints(metadata["namespace"], metadata["name"], endpoints)
        address = ips[0] if ips else ""
        error = f"cannot write {subject}: {owner.error}" if owner.error else ""
        if self._machine:
            self._warn(owner)
            return Published(address=address, error=error)
        unbound = {
            number: owner.unbound[address]
            for number in numbers
            for address in (
                (LOOPBACK, owner.on_host.get(number, 0)),
                *((x, at_service[number]) for x in ips),
            )
            if address in owner.unbound
        }
        return Published(address=address, urls=urls, error=error, unbound=unbound)

    def withdraw(self, name: str) -> None:
        """Close an owner's ports."""
        if (owner := self._owners.pop(name, None)) is not None:
            self._machine_ports(name, owner, [])
            self.server.apply(name, ())
            if owner.service is not None:
                self._set_endpoints(*key_of(owner.service), None)
            self._save_urls()

    def clear_hosts(self, metadata: Json) -> None:
        """Remove the `.localhost` hosts from a Service that outlives its owner."""
        namespace = metadata["namespace"]
        name = metadata["name"]
        service = self._lookups.service(namespace, name)
        if service is not None and ingress_ports.LOCALHOST_HOSTS in service.metadata.annotations:
            change: Json = {"metadata": {"annotations": {ingress_ports.LOCALHOST_HOSTS: None}}}

            async def clear() -> None:
                await self._writer.client.patch(Service, name, change, namespace)

            self._writer.add(_service_key(metadata), clear)

    def delete_service(self, namespace: str, name: str) -> None:
        """Delete a Service if this controller manages it."""

        async def delete() -> None:
            service = self._lookups.services.get(namespace, name)
            if service is not None and addresses.is_managed(service):
                await self._writer.client.delete(Service, name, namespace, uid=service.metadata.uid)

        self._writer.add(("Service", namespace, name), delete)

    def yield_port(self, front: Front) -> bool:
        """Move an owner off a conflicting host port; return False if no owner can be moved."""
        for owner in self._owners.values():
            is_held = any(Front(self._machine, each) == front for each in owner.on_machine)
            is_on_localhost = any(Front(LOOPBACK, each) == front for each in owner.on_host.values())
            if (is_held or (is_on_localhost and not owner.is_fixed)) and front[
                :2
            ] not in owner.unbound:
                self._lookups.mark(owner.key)
                return True
        return False

    def released(self, front: Front) -> None:
        """Republish the owner that waits for a port which a Service or pod has released."""
        if front.address == self._machine and front.port in self._claimants:
            self._lookups.mark(self._owners[_oldest(self._claimants[front.port])].key)

    def _report(self, name: str, address: tuple[str, int], error: OSError | None) -> None:
        if (owner := self._owners.get(name)) is None:
            return
        if error is None:
            owner.unbound.pop(address, None)
        else:
            owner.unbound[address] = f"cannot listen on {address[0]}:{address[1]}: {error.strerror}"
        self._lookups.mark(owner.key)

    def _machine_ports(self, name: str, owner: _Owner, numbers: list[int]) -> tuple[int, ...]:
        """Return the ports that an owner gets at the machine's address: the oldest Service wins."""
        if not self._machine:
            return ()
        age = (str(owner.service.metadata.creation_timestamp) if owner.service else "", name)
        for number in {*owner.numbers, *numbers}:
            claimants = self._claimants.setdefault(number, {})
            before = _oldest(claimants)
            claimants.pop(name, None)
            if number in numbers:
                claimants[name] = age
            if before != (after := _oldest(claimants)):
                for other in {before, after} - {"", name}:
                    self._lookups.mark(self._owners[other].key)
            if not claimants:
                del self._claimants[number]
        owner.numbers = tuple(numbers)
        fronts = (Front(self._machine, x) for x in numbers if _oldest(self._claimants[x]) == name)
        return tuple(x.port for x in fronts if x not in self._claimed and x not in self._reserved)

    def _warn(self, owner: _Owner) -> None:
        """Record an event on the Service for each new port that this machine does not serve."""
        missing = (each for each in owner.numbers if each not in owner.on_machine)
        reason = "it belongs to an older Gateway, to the Ingresses, or to another Service or pod"
        warnings = {f"cannot listen on {self._machine}:{each}: {reason}" for each in missing}
        warnings.update(f"on {self._machine}: {each}" for each in owner.unbound.values())
        if owner.service is not None:
            for text in warnings - owner.warnings:
                self._proxy.events.event(owner.service, "Warning", "FailedListen", text)
            owner.warnings = frozenset(warnings)

    def _localhost_ports(
        self, owner: _Owner, numbers: list[int], service: Service | None
    ) -> dict[int, int]:
        """Keep the ports that the Service names while they are free, so that URLs stay the same."""
        remembered = addresses.localhost_ports(service)
        assigned = dict[int, int]()
        bound_ports = {x for x in owner.on_host.values() if (LOOPBACK, x) not in owner.unbound}
        reserved = ingress_ports.parse(self._proxy.config.ingress).values()
        inherited = self._proxy.engine.network.bound.inherited
        for number in numbers:
            for port in _candidates(number, remembered.get(number) or owner.on_host.get(number)):
                if (
                    port in (*assigned.values(), *reserved)
                    or Front(LOOPBACK, port) in self._claimed
                ):
                    continue
                place = Place(LOOPBACK, port)
                if port in bound_ports or place.key() in inherited or _bind_error(place) is None:
                    assigned[number] = port
                    break
        return assigned

    def _service_ports(
        self, ips: list[str], numbers: list[int]
    ) -> tuple[dict[int, int], dict[int, int]]:
        """Return the port to listen on at a Service's IP, and the one that the host connects to.

        They differ from the Service's own only below 1024 in a rootless cluster.
        """
        listening = {}
        from_host = {}
        for number in numbers if ips else ():
            places = self._proxy.engine.network.places(Front(ips[0], number))
            is_denied = port_on_host(number) != number and isinstance(
                _bind_error(places[0]), PermissionError
            )
            listening[number] = port_on_host(number) if is_denied else number
            if places[-1].port != number:
                from_host[number] = places[-1].port
        return listening, from_host

    async def _apply_service(self, owner: _Owner, desired: Json) -> None:
        meta = desired["metadata"]
        service = self._lookups.services.get(meta["namespace"], meta["name"])
        if (
            service is not None
            and desired == owner.applied
            and addresses.is_up_to_date(service, desired)
        ):
            return
        try:
            await self._writer.client.apply(Service, desired, force=True)
        except (errors.Invalid, errors.Forbidden, errors.BadRequest) as error:
            self._set_error(owner, error.message)
            raise
        owner.applied = desired
        self._set_error(owner, "")

    def _set_endpoints(self, namespace: str, name: str, desired: Endpoints | None) -> None:
        """Write or delete a Service's Endpoints, which are mirrored to an EndpointSlice."""

        async def write() -> None:
            client = self._writer.client
            current = self._endpoints.get(namespace, name)
            if desired is None and current is not None:
                await client.delete(Endpoints, name, namespace, uid=current.metadata.uid)
            elif desired is not None and not addresses.has_endpoints(current, desired):
                await client.apply(Endpoints, msgspec.to_builtins(desired), force=True)

        key = ("Endpoints", namespace, name)
        if desired is not None:
            self._lookups.depend_on(key)
        self._writer.add(key, write)

    def _set_error(self, owner: _Owner, error: str) -> None:
        if error != owner.error:
            owner.error = error
            self._lookups.mark(owner.key)

    def _save_urls(self) -> None:
        """Write the URLs for `pybernetes status`."""
        if (directory := self._proxy.config.data_dir) is None:
            return
        urls = {name: each.urls for name, each in sorted(self._owners.items()) if each.urls}
        try:
            directory.mkdir(parents=True, exist_ok=True)
            replace_file(directory / ingress_ports.URLS_FILE, orjson.dumps(urls), fsync=False)
        except OSError as error:
            log.warning("cannot save the URLs", error=str(error))


def _oldest(claimants: dict[str, tuple[str, str]]) -> str:
    return min(claimants.values(), default=("", ""))[1]


def _service_key(metadata: Json) -> Key:
    return "Service", metadata["namespace"], metadata["name"]


def _candidates(number: int, remembered: int | None) -> Iterator[int]:
    first = port_on_host(number)
    ports = (remembered or number, number, *range(first, first + FALLBACK_PORTS_MAX))
    return (each for each in dict.fromkeys(ports) if each <= PORT_MAX)


def _bind_error(place: Place) -> OSError | None:
    try:
        with place.create(socket.SOCK_STREAM) as sock:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            sock.bind((place.address, place.port))
    except OSError as error:
        return error
    return None
