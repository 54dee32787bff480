"""The DNS records of one Service, in wire format.

Source: Kubernetes DNS-Based Service Discovery 1.1.0 (github.com/kubernetes/dns). For what that
leaves open, CoreDNS' kubernetes plugin: endpoints without a hostname, endpoints of Services that
have a ClusterIP, and SRV records at the names of Services and endpoints.
"""

import ipaddress
import struct
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from pybernetes.api.core_v1 import Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.primitives.memo import memoized
from pybernetes.rules import cluster_ips

from . import wire

TTL_S = 5
"""CoreDNS' default TTL, for records outside the cluster's zone, which has its own."""

TOLERATE_UNREADY = "service.alpha.kubernetes.io/tolerate-unready-endpoints"


class Answer(NamedTuple):
    """The records of one name and type, each encoded without the name that normally starts it."""

    records: tuple[bytes, ...]
    additional: tuple[bytes, ...] = ()
    """Complete records for the additional section."""


RecordSets = dict[int, Answer]
"""The records of one name, by type. Empty for a name that only has names below it."""


class _Target(NamedTuple):
    """What a name leads to: an address and, if it has a port, an SRV record for `host`."""

    host: str
    address: bytes
    port: int = 0


def names_of(
    service: Service, slices: tuple[EndpointSlice, ...], fqdn: str, ttl_s: int
) -> dict[bytes, RecordSets]:
    """Return the records of the Service's name, `fqdn`, and of all names below it."""
    if service.spec.type == "ExternalName":
        return _cname_records(service.spec.external_name, fqdn, ttl_s)
    targets: dict[str, list[_Target]] = {}
    for name, target in _targets(service, slices, fqdn):
        targets.setdefault(name, []).append(target)
    records_by_name: dict[bytes, RecordSets] = {}
    for name, name_targets in targets.items():
        try:
            encoded = wire.encode_name(name)
            record_sets = address_records((target.address for target in name_targets), ttl_s)
            if with_port := [target for target in name_targets if target.port]:
                record_sets[wire.SRV] = _srv_answer(with_port, ttl_s)
        except ValueError:  # too long for DNS: a port name may have 63 characters without its "_"
            continue
        records_by_name[encoded] = record_sets
        if name != fqdn:
            # The parent must exist too, such as `_tcp.FQDN` for `_http._tcp.FQDN`.
            records_by_name.setdefault(wire.parent_of(encoded), {})
    return records_by_name


def pointers_of(
    service: Service, slices: tuple[EndpointSlice, ...], fqdn: str
) -> Iterator[tuple[bytes, str]]:
    """Yield each address of a Service and of its endpoints, with the name of its PTR record."""
    if service.spec.type != "ExternalName":
        if address := _cluster_ip(service):
            yield address, fqdn
        for _, host, address in _published_endpoints(service, slices, fqdn):
            yield address, host


def address_records(addresses: Iterable[bytes], ttl_s: int = TTL_S) -> RecordSets:
    """Return A and AAAA records."""
    by_type: dict[int, list[bytes]] = {}
    for address in sorted(set(addresses)):
        by_type.setdefault(_type_of(address), []).append(_address_record(address, ttl_s))
    return {rtype: Answer(tuple(records)) for rtype, records in by_type.items()}


@memoized
def packed(address: str) -> bytes:
    """Return an IPv4 or IPv6 address as bytes; empty if the text is neither."""
    try:
        return ipaddress.ip_address(address).packed
    except ValueError:
        return b""


def _cluster_ip(service: Service) -> bytes:
    return packed(cluster_ips.preferred(service.spec.cluster_ip, service.spec.cluster_ips))


def _cname_records(external_name: str, fqdn: str, ttl_s: int) -> dict[bytes, RecordSets]:
    try:
        cname = wire.record(wire.CNAME, ttl_s, wire.encode_name(external_name))
        return {wire.encode_name(fqdn): {wire.CNAME: Answer((cname,))}}
    except ValueError:  # the API accepts labels that are too long for DNS
        return {}


def _targets(
    service: Service, slices: tuple[EndpointSlice, ...], fqdn: str
) -> Iterator[tuple[str, _Target]]:
    """Yield each DNS name with one of its target addresses and ports."""
    if cluster_ip := _cluster_ip(service):
        yield fqdn, _Target(fqdn, cluster_ip)
        for port in service.spec.ports:
            yield from _port_targets(
                fqdn, port.name, port.protocol, _Target(fqdn, cluster_ip, port.port)
            )
    for endpoint_slice, host, address in _published_endpoints(service, slices, fqdn):
        yield host, _Target(host, address)
        if not cluster_ip:  # a headless Service's name leads to all its endpoints
            yield fqdn, _Target(host, address)
        for slice_port in endpoint_slice.ports:
            target = _Target(host, address, slice_port.port or 0)
            yield host, target
            if not cluster_ip:
                yield from _port_targets(fqdn, slice_port.name, slice_port.protocol, target)


def _port_targets(
    fqdn: str, name: str | None, protocol: str | None, target: _Target
) -> Iterator[tuple[str, _Target]]:
    """Yield a port's target under the Service's name, and under the port's own SRV name."""
    yield fqdn, target
    if name:
        yield f"_{name}._{protocol or 'TCP'}.{fqdn}", target


def _published_endpoints(
    service: Service, slices: tuple[EndpointSlice, ...], fqdn: str
) -> Iterator[tuple[EndpointSlice, str, bytes]]:
    """Yield the slice, host name and address of each ready endpoint."""
    publishes_all = (
        service.spec.publish_not_ready_addresses
        or service.metadata.annotations.get(TOLERATE_UNREADY) == "true"
    )
    for endpoint_slice in slices:
        for endpoint in endpoint_slice.endpoints:
            if publishes_all or endpoint.conditions.ready is not False:
                for text in endpoint.addresses:
                    if address := packed(text):
                        label = endpoint.hostname or text.replace(".", "-").replace(":", "-")
                        yield endpoint_slice, f"{label}.{fqdn}", address


def _srv_answer(targets: list[_Target], ttl_s: int) -> Answer:
    """Return SRV records, with the targets' addresses as additional records."""
    wire_names = {
        host: wire.encode_name(host) for host in dict.fromkeys(target.host for target in targets)
    }
    hosts_and_ports = dict.fromkeys((target.host, target.port) for target in targets)
    weight = max(1, 100 // len(hosts_and_ports))  # each target gets an equal percentage
    priority = 0
    records = (
        wire.record(wire.SRV, ttl_s, struct.pack(">HHH", priority, weight, port) + wire_names[host])
        for host, port in hosts_and_ports
    )
    additional = (
        wire_names[target.host] + _address_record(target.address, ttl_s) for target in targets
    )
    return Answer(tuple(records), tuple(dict.fromkeys(additional)))


def _address_record(address: bytes, ttl_s: int) -> bytes:
    return wire.record(_type_of(address), ttl_s, address)


def _type_of(address: bytes) -> int:
    return wire.A if len(address) == wire.IPV4_BYTES else wire.AAAA
