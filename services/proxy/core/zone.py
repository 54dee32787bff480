"""The cluster's DNS zone and its reverse records, updated one Service at a time.

A Service's records are built at the first query after it changed. An address in `bytes` is packed.
The *apex* is the zone's own name.
"""

import struct
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from enum import Enum
from typing import NamedTuple

from pybernetes.api.core_v1 import Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.contracts.dns_names import HOST_NAMES

from . import wire
from .localhost import LocalhostNames
from .records import TTL_S, Answer, RecordSets, address_records, names_of, packed, pointers_of

SCHEMA_VERSION = b"1.1.0"
"""The version of Kubernetes' DNS specification, served as the TXT record of `dns-version`."""
SOA_TIMERS_S = (7200, 1800, 86_400)
"""The SOA record's refresh, retry and expire times."""
IPV6_NIBBLES = 32
HOST_WIRE_NAMES = tuple(map(wire.encode_name, HOST_NAMES))
"""The names at which pods reach their machine, such as host.docker.internal."""

Key = tuple[str, str]
"""Namespace and name of a Service."""
Source = tuple[Service, tuple[EndpointSlice, ...]]


class Missing(Enum):
    """Why a name has no records."""

    NO_NAME = "there is no such name"
    OUTSIDE = "the name is outside the cluster's zones"


class Target(NamedTuple):
    """What to look up for a name, after the user's rules in the CoreDNS ConfigMaps."""

    name: bytes
    forwarded_as: bytes
    """The name that selects the upstream servers."""
    records: RecordSets
    """The user's own records, which take priority."""


class Zone:
    """The records of cluster DNS."""

    def __init__(self, domain: str, server_address: str, ttl_s: int = TTL_S) -> None:
        """Create a zone such as `cluster.local`, whose NS record leads to `server_address`."""
        self.serial = 0
        """The zone's serial number, incremented per update; 0 until the Services are loaded."""
        self.soa = b""
        """The SOA record for negative responses."""
        self.responses: dict[bytes, bytes] = {}
        """A cache of UDP responses by query, both without their ID.

        The code that answers queries fills it, and every update of the zone clears it.
        """
        self.target_of: Callable[[bytes], Target] | None = None
        """Applies users' rules, if there are any. Raises ValueError."""
        self._has_namespace: Callable[[str], bool] | None = None
        """Whether a namespace exists; None if that is not known."""
        self._ttl_s = ttl_s
        self._domain = domain.rstrip(".")
        self._apex = wire.encode_name(domain)
        self._apex_labels = wire.labels_of(self._apex)
        self._sources: dict[Key, Source] = {}
        self._built_records: dict[Key, dict[bytes, RecordSets]] = {}
        """The records by name of each Service that has been queried since it last changed."""
        self._service_counts: Counter[str] = Counter()
        """The number of Services in each namespace."""
        self._names_by_address: dict[bytes, dict[str, bool]] = {}
        """For reverse lookups: each address's names, with True where it is the name's ClusterIP."""
        self._localhost = LocalhostNames()
        self._node_addresses: Mapping[str, str] = {}
        self._host_address = b""
        self._name_server = self._name_in_zone("ns.dns")
        self._static_records = self._build_static_records(server_address)

    def _build_static_records(self, server_address: str) -> dict[bytes, RecordSets]:
        """Return the names that exist without any Service, with their records."""
        glue = address_records([packed(server_address)], self._ttl_s)  # accompanies the NS record
        version = bytes((len(SCHEMA_VERSION),)) + SCHEMA_VERSION  # TXT data starts with its length
        ns_record = wire.record(wire.NS, self._ttl_s, self._name_server)
        return {
            self._apex: {
                wire.NS: Answer((ns_record,), (self._name_server + glue[wire.A].records[0],))
            },
            self._name_server: glue,
            self._name_in_zone("dns-version"): {
                wire.TXT: Answer((wire.record(wire.TXT, self._ttl_s, version),))
            },
            **{self._name_in_zone(label): {} for label in ("dns", "svc", "pod")},
        }

    def update(
        self, changes: Iterable[tuple[Key, Service | None, tuple[EndpointSlice, ...]]]
    ) -> None:
        """Replace the records of these Services; None marks a deleted Service."""
        for key, service, slices in changes:
            self._remove(key)
            if service is not None:
                self._add(key, (service, slices))
        self.responses.clear()
        self.serial += 1
        # The last number is the TTL of negative responses.
        numbers = struct.pack(">5I", self.serial & 0xFFFF_FFFF, *SOA_TIMERS_S, self._ttl_s)
        soa = wire.record(
            wire.SOA, self._ttl_s, self._name_server + self._name_in_zone("hostmaster") + numbers
        )
        self._static_records[self._apex][wire.SOA] = Answer((soa,))
        self.soa = self._apex + soa

    def update_nodes(self, addresses: Mapping[str, str], host_address: str = "") -> None:
        """Replace the nodes' addresses by node name, and the address at which pods reach the host.

        Only node names without dots are served here; the others are left to the upstream servers.
        """
        self._node_addresses = addresses
        self._host_address = packed(host_address)
        self.responses.clear()

    def update_rules(self, target_of: Callable[[bytes], Target] | None) -> None:
        """Replace users' rules."""
        self.target_of = target_of
        self.responses.clear()

    def update_namespaces(self, has_namespace: Callable[[str], bool]) -> None:
        """Replace the test for existing namespaces. Call this again whenever its results change."""
        self._has_namespace = has_namespace
        self.responses.clear()

    def lookup(self, name: bytes) -> RecordSets | Missing:
        """Return the records of a lower-case wire name; empty if it exists without any."""
        labels = wire.labels_of(name)
        depth = len(self._apex_labels)
        if labels[-depth:] != self._apex_labels:
            # Outside the zone, we serve nodes, the host, `.localhost` names and reverse lookups.
            if len(labels) == 1 and labels[0] in self._node_addresses:
                return address_records([packed(self._node_addresses[labels[0]])])
            if name in HOST_WIRE_NAMES and self._host_address:
                return address_records([self._host_address])
            if address := self._localhost.address_of(labels):
                return address_records([address])
            return self._reverse_lookup(labels)
        match labels[:-depth]:
            case [*_, service, namespace, "svc"]:
                return self._service_records((namespace, service)).get(name, Missing.NO_NAME)
            case [namespace, "svc"] if namespace in self._service_counts:
                return {}
            case [namespace, "svc"] if self._has_namespace and self._has_namespace(namespace):
                return {}
            case [*_, namespace, "pod"] if self._lacks_namespace(namespace):
                return Missing.NO_NAME
            case [_, "pod"]:
                return {}
            case [dashed, _, "pod"]:  # such as 10-244-0-5.default.pod
                address = packed(dashed.replace("-", ".")) or packed(dashed.replace("-", ":"))
                return address_records([address], self._ttl_s) if address else Missing.NO_NAME
        return self._static_records.get(name, Missing.NO_NAME)

    def _lacks_namespace(self, name: str) -> bool:
        return self._has_namespace is not None and not self._has_namespace(name)

    def _service_records(self, key: Key) -> dict[bytes, RecordSets]:
        """Return the names of a Service with their records, and build them on first use."""
        if key not in self._built_records and key in self._sources:
            self._built_records[key] = names_of(*self._sources[key], self._fqdn(key), self._ttl_s)
        return self._built_records.get(key, {})

    def _reverse_lookup(self, labels: list[str]) -> RecordSets | Missing:
        """Return the PTR records for a reverse lookup.

        If the address is both a ClusterIP and an endpoint, only the Service's name is returned.
        """
        is_cluster_ip_by_name = self._names_by_address.get(_address_in(labels), {})
        services = [name for name, is_cluster_ip in is_cluster_ip_by_name.items() if is_cluster_ip]
        hosts = services or sorted(is_cluster_ip_by_name)
        records = tuple(wire.record(wire.PTR, self._ttl_s, name) for name in _wire_names(hosts))
        return {wire.PTR: Answer(records)} if records else Missing.OUTSIDE

    def _add(self, key: Key, source: Source) -> None:
        namespace, _ = key
        service, _ = source
        self._sources[key] = source
        self._localhost.add(key, service)
        self._service_counts[namespace] += 1
        fqdn = self._fqdn(key)
        for address, host in pointers_of(*source, fqdn):
            is_cluster_ip = host == fqdn
            self._names_by_address.setdefault(address, {})[host] = is_cluster_ip

    def _remove(self, key: Key) -> None:
        if (source := self._sources.pop(key, None)) is None:
            return
        namespace, _ = key
        service, _ = source
        self._built_records.pop(key, None)
        self._localhost.remove(key, service)
        self._service_counts[namespace] -= 1
        if not self._service_counts[namespace]:
            del self._service_counts[namespace]
        for address, host in set(pointers_of(*source, self._fqdn(key))):
            del self._names_by_address[address][host]
            if not self._names_by_address[address]:
                del self._names_by_address[address]

    def _fqdn(self, key: Key) -> str:
        namespace, name = key
        return f"{name}.{namespace}.svc.{self._domain}"

    def _name_in_zone(self, prefix: str) -> bytes:
        return wire.encode_name(f"{prefix}.{self._domain}")


def _address_in(labels: list[str]) -> bytes:
    """Return the address in a reverse lookup name, or empty bytes for any other name."""
    match labels:
        case [d, c, b, a, "in-addr", "arpa"]:
            return packed(f"{a}.{b}.{c}.{d}")
        case [*nibbles, "ip6", "arpa"] if len(nibbles) == IPV6_NIBBLES:
            if all(len(nibble) == 1 for nibble in nibbles):
                with suppress(ValueError):
                    return bytes.fromhex("".join(reversed(nibbles)))
    return b""


def _wire_names(hosts: Iterable[str]) -> Iterator[bytes]:
    for host in hosts:
        with suppress(ValueError):  # too long for DNS, so it has no address record either
            yield wire.encode_name(host)
