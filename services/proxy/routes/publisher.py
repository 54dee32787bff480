"""Gives a Gateway or the Ingress controller its Service and localhost ports, and serves them.

An owner's ports listen at:

- the IPs of a LoadBalancer Service that is created for it;
- 127.0.0.1, under another number if the port's own is not free;
- the machine's address, with `--ingress-address`. If several owners want the same port there, the
  owner with the oldest Service gets it.

`publish` recomputes everything for one owner. Whatever affects an owner later, such as a failed
bind or a lost port, only marks the owner as stale, and the controller then calls `publish` again.

Where several machines serve the owners (`--ingress-address`), each writes the Services and the
status. These therefore hold nothing machine-specific, and a port that one machine cannot use only
causes an Event.
"""

import random
from collections.abc import Container, Iterator, Sequence
from dataclasses import field, replace
from functools import partial
from typing import NamedTuple

import msgspec
import orjson

from pybernetes.api.core_v1 import Endpoints, Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.client.kinds import key_of
from pybernetes.contracts import ingress_ports
from pybernetes.machinery import errors, well_known
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ..config import reserved_fronts
from ..core.gateway.model import Port
from ..core.routes import addresses
from ..core.routes.addresses import Published
from ..core.table import LOOPBACK, Front
from ..gateway.server import GatewayServer
from .lookups import Key, Lookups
from .port_choice import choose_localhost_ports, choose_service_ports
from .wiring import Proxy
from .writer import Writer

_NOBODY = ""
"""The winner of a port that no owner claims."""


class _Claim(NamedTuple):
    """An owner's request for a port at the machine's address. The oldest claim sorts first."""

    service_created: str
    owner_name: str


@dataclass(slots=True)
class _Owner:
    """What has been published for one Gateway, or for the Ingress controller."""

    key: Key
    """The key that is marked stale when the owner must be republished."""
    served_ports: tuple[Port, ...] = ()
    """The ports that the gateway server has been given, with their addresses."""
    localhost_ports: dict[int, int] = field(default_factory=dict)
    """The port on 127.0.0.1 for each port number."""
    has_fixed_ports: bool = False
    """Whether the user chose the localhost ports, so that they must not move."""
    service: Service | None = None
    claimed_numbers: tuple[int, ...] = ()
    """The numbers that the owner claims at the machine's address."""
    won_numbers: tuple[int, ...] = ()
    """The subset of `claimed_numbers` that the owner has won, and that nothing else uses."""
    warnings: frozenset[str] = frozenset()
    """The current warnings, kept so that each causes only one Event."""
    urls: tuple[str, ...] = ()
    bind_errors: dict[tuple[str, int], str] = field(default_factory=dict)
    """The error for each IP and port at which the server cannot listen."""
    applied_service: Json | None = None
    """The Service as it was last written."""
    service_error: str = ""
    """Why the last write of the Service failed."""


class Publisher:
    """Publishes Gateway and Ingress ports through the gateway server, which it owns."""

    def __init__(
        self, proxy: Proxy, claimed: Container[Front], lookups: Lookups, writer: Writer
    ) -> None:
        self._proxy = proxy
        self._used_by_others = claimed  # the addresses that Services and host ports use
        self._lookups = lookups
        self._writer = writer
        self._machine_ip = proxy.config.ingress_address
        self._reserved_fronts = reserved_fronts(proxy.config)
        self._owners: dict[str, _Owner] = {}
        self._claimants: dict[int, dict[str, _Claim]] = {}
        """For each port of the machine's address, the claims to it, by the owner's name."""
        selector = f"{well_known.PROXY_NAME}={ingress_ports.CONTROLLER_NAME}"
        self._endpoints = proxy.informers.of(Endpoints, label_selector=selector)
        lookups.follow(self._endpoints, lookups.mark_dependents)
        self.server = GatewayServer(
            network=proxy.engine.network,
            slices=proxy.informers.of(EndpointSlice),
            load=proxy.engine.load,
            rng=random.SystemRandom(),
            tasks=proxy.tasks,
            report=self._on_bind_result,
        )

    def publish(
        self,
        owner_name: str,
        key: Key,
        metadata: Json,
        ports: Sequence[Port],
        fixed_localhost_ports: dict[int, int] | None = None,
    ) -> Published:
        """Serve an owner's ports at the addresses of the Service that `metadata` describes.

        `fixed_localhost_ports` are the user's choice, by number. Call this method within
        `Lookups.reading(key)`, which records the objects read here as the owner's dependencies.
        """
        owner = self._owners.setdefault(owner_name, _Owner(key))
        service = self._lookups.service(metadata["namespace"], metadata["name"])
        subject = f"Service {metadata['namespace']}/{metadata['name']}"
        if service is not None and not addresses.is_managed(service):
            self.withdraw(owner_name)
            return Published(error=f"{subject} already exists, and is not managed by Pybernetes")

        # Choose the port that stands for each number, at each of the three kinds of address.
        numbers = [port.number for port in ports]
        owner.has_fixed_ports = bool(fixed_localhost_ports)
        owner.localhost_ports = fixed_localhost_ports or self._choose_localhost_ports(
            owner, numbers, service
        )
        owner.service = service
        service_ips = addresses.addresses_of(service)
        owner.won_numbers = self._claim_machine_ports(owner_name, owner, numbers if service else [])
        service_ports, host_aliases = choose_service_ports(self._proxy, service_ips, numbers)
        hosts = addresses.localhost_hosts(ports)  # such as "shop.localhost"

        # Listen there.
        listening_ports = list(
            addresses.with_addresses(ports, service_ips, service_ports, aliases=host_aliases)
        )
        if hosts and not self._machine_ip:
            listening_ports.extend(
                _ports_for_pods(ports, service_ips, owner.localhost_ports, service_ports)
            )
        listening_ports.extend(self._ports_on_this_machine(ports, owner))
        self._serve(owner_name, owner, tuple(listening_ports))
        self._update_urls(owner, ports)

        # Queue the writes of the Service and its Endpoints.
        ports_to_annotate = None if self._machine_ip else owner.localhost_ports
        desired = addresses.service_for(metadata, numbers, ports_to_annotate, hosts)
        self._writer.add(_service_key(metadata), partial(self._apply_service, owner, desired))
        if endpoints := addresses.endpoints_for(service, ports, service_ports):
            self._queue_endpoints_write(metadata["namespace"], metadata["name"], endpoints)

        # Tell the caller what to put into the owner's status.
        address = service_ips[0] if service_ips else ""
        error = f"cannot write {subject}: {owner.service_error}" if owner.service_error else ""
        if self._machine_ip:
            self._warn_of_unserved_ports(owner)
            return Published(address=address, error=error)
        unbound = _bind_errors_by_number(owner, numbers, service_ips, service_ports)
        return Published(address=address, urls=owner.urls, error=error, unbound=unbound)

    def _ports_on_this_machine(self, ports: Sequence[Port], owner: _Owner) -> Iterator[Port]:
        """Yield the ports as they listen on 127.0.0.1, and at the machine's address."""
        yield from addresses.with_addresses(ports, [LOOPBACK], owner.localhost_ports, aliases={})
        same_numbers = {number: number for number in owner.won_numbers}
        yield from addresses.with_addresses(ports, [self._machine_ip], same_numbers, aliases={})

    def _serve(self, owner_name: str, owner: _Owner, ports: tuple[Port, ...]) -> None:
        """Pass changed ports to the server, and forget the errors of addresses no longer wanted."""
        wanted = {address for port in ports for address in port.addresses}
        owner.bind_errors = {
            address: error for address, error in owner.bind_errors.items() if address in wanted
        }
        if ports != owner.served_ports:
            owner.served_ports = ports
            self.server.apply(owner_name, ports)

    def _update_urls(self, owner: _Owner, ports: Sequence[Port]) -> None:
        urls = tuple(addresses.urls(ports, _bound_localhost_ports(owner)))
        if urls != owner.urls:
            owner.urls = urls
            self._save_urls()

    def withdraw(self, owner_name: str) -> None:
        """Close an owner's ports."""
        if (owner := self._owners.pop(owner_name, None)) is not None:
            self._claim_machine_ports(owner_name, owner, [])
            self.server.apply(owner_name, ())
            if owner.service is not None:
                self._queue_endpoints_write(*key_of(owner.service), None)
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
        """Make an owner give up a port that a Service or pod needs; return False if none can.

        The owner is only marked here. Its next `publish` avoids the ports in `_used_by_others`.
        """
        for owner in self._owners.values():
            movable = [Front(self._machine_ip, port) for port in owner.won_numbers]
            if not owner.has_fixed_ports:
                movable.extend(Front(LOOPBACK, port) for port in owner.localhost_ports.values())
            if front in movable and (front.address, front.port) not in owner.bind_errors:
                self._lookups.mark(owner.key)
                return True
        return False

    def on_port_released(self, front: Front) -> None:
        """Republish the owner that waits for a port which a Service or pod has released."""
        if front.address == self._machine_ip and front.port in self._claimants:
            self._lookups.mark(self._owners[_oldest_claimant(self._claimants[front.port])].key)

    def _on_bind_result(
        self, owner_name: str, address: tuple[str, int], error: OSError | None
    ) -> None:
        """Record whether the server could listen at an address, and republish its owner."""
        if (owner := self._owners.get(owner_name)) is None:
            return
        if error is None:
            owner.bind_errors.pop(address, None)
        else:
            ip, port = address
            owner.bind_errors[address] = f"cannot listen on {ip}:{port}: {error.strerror}"
        self._lookups.mark(owner.key)

    def _claim_machine_ports(
        self, owner_name: str, owner: _Owner, numbers: list[int]
    ) -> tuple[int, ...]:
        """Replace an owner's claims at the machine's address, and return the ports that it gets.

        The owner with the oldest Service wins. Others that gain or lose a port are republished.
        """
        if not self._machine_ip:
            return ()
        service_created = str(owner.service.metadata.creation_timestamp) if owner.service else ""
        for number in {*owner.claimed_numbers, *numbers}:
            claimants = self._claimants.setdefault(number, {})
            old_winner = _oldest_claimant(claimants)
            claimants.pop(owner_name, None)
            if number in numbers:
                claimants[owner_name] = _Claim(service_created, owner_name)
            new_winner = _oldest_claimant(claimants)
            if old_winner != new_winner:
                for winner in {old_winner, new_winner} - {_NOBODY, owner_name}:
                    self._lookups.mark(self._owners[winner].key)
            if not claimants:
                del self._claimants[number]
        owner.claimed_numbers = tuple(numbers)
        won = [
            number for number in numbers if _oldest_claimant(self._claimants[number]) == owner_name
        ]
        fronts = [Front(self._machine_ip, number) for number in won]
        return tuple(
            front.port
            for front in fronts
            if front not in self._used_by_others and front not in self._reserved_fronts
        )

    def _warn_of_unserved_ports(self, owner: _Owner) -> None:
        """Record an event on the Service for each new port that this machine does not serve."""
        missing = (port for port in owner.claimed_numbers if port not in owner.won_numbers)
        reason = "it belongs to an older Gateway, to the Ingresses, or to another Service or pod"
        warnings = {f"cannot listen on {self._machine_ip}:{port}: {reason}" for port in missing}
        warnings.update(f"on {self._machine_ip}: {error}" for error in owner.bind_errors.values())
        if owner.service is not None:
            for text in warnings - owner.warnings:
                self._proxy.events.event(owner.service, "Warning", "FailedListen", text)
            owner.warnings = frozenset(warnings)

    def _choose_localhost_ports(
        self, owner: _Owner, numbers: list[int], service: Service | None
    ) -> dict[int, int]:
        return choose_localhost_ports(
            self._proxy,
            numbers,
            service=service,
            current_ports=owner.localhost_ports,
            bound_ports=set(_bound_localhost_ports(owner).values()),
            used_by_others=self._used_by_others,
        )

    async def _apply_service(self, owner: _Owner, desired: Json) -> None:
        meta = desired["metadata"]
        service = self._lookups.services.get(meta["namespace"], meta["name"])
        if (
            service is not None
            and desired == owner.applied_service
            and addresses.is_up_to_date(service, desired)
        ):
            return
        try:
            await self._writer.client.apply(Service, desired, force=True)
        except (errors.Invalid, errors.Forbidden, errors.BadRequest) as error:
            self._set_service_error(owner, error.message)
            raise
        owner.applied_service = desired
        self._set_service_error(owner, "")

    def _queue_endpoints_write(self, namespace: str, name: str, desired: Endpoints | None) -> None:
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

    def _set_service_error(self, owner: _Owner, error: str) -> None:
        if error != owner.service_error:
            owner.service_error = error
            self._lookups.mark(owner.key)

    def _save_urls(self) -> None:
        """Write the URLs for `pybernetes status`."""
        if (directory := self._proxy.config.data_dir) is None:
            return
        urls = {name: owner.urls for name, owner in sorted(self._owners.items()) if owner.urls}
        self._proxy.files.replace(directory / ingress_ports.URLS_FILE, orjson.dumps(urls))


def _ports_for_pods(
    ports: Sequence[Port],
    ips: list[str],
    localhost_ports: dict[int, int],
    service_ports: dict[int, int],
) -> Iterator[Port]:
    """Yield the ports as they listen at the ClusterIP under their localhost numbers.

    Pods resolve `.localhost` hosts to the ClusterIP, and use the same ports as the browser.
    """
    cluster_ips = ips[-1:]  # the ClusterIP comes last
    free_localhost_ports = {
        number: port
        for number, port in localhost_ports.items()
        if port not in service_ports.values()
    }
    for port in addresses.with_addresses(ports, cluster_ips, free_localhost_ports, aliases={}):
        yield replace(port, is_for_pods=True)


def _bound_localhost_ports(owner: _Owner) -> dict[int, int]:
    """Return the part of `owner.localhost_ports` that has no bind error."""
    return {
        number: port
        for number, port in owner.localhost_ports.items()
        if (LOOPBACK, port) not in owner.bind_errors
    }


def _bind_errors_by_number(
    owner: _Owner, numbers: list[int], ips: list[str], service_ports: dict[int, int]
) -> dict[int, str]:
    """Return an error for each port that cannot listen on 127.0.0.1 or at its Service."""
    bind_errors = {}
    for number in numbers:
        on_localhost = (LOOPBACK, owner.localhost_ports.get(number, 0))
        on_service = [(ip, service_ports[number]) for ip in ips]
        for address in (on_localhost, *on_service):
            if address in owner.bind_errors:
                bind_errors[number] = owner.bind_errors[address]
    return bind_errors


def _oldest_claimant(claimants: dict[str, _Claim]) -> str:
    """Return the name of the owner with the oldest claim."""
    return min(claimants.values()).owner_name if claimants else _NOBODY


def _service_key(metadata: Json) -> Key:
    return "Service", metadata["namespace"], metadata["name"]
