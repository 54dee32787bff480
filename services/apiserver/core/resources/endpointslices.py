"""discovery.k8s.io/v1 EndpointSlice and v1 Endpoints.

Differs: addresses in 127.0.0.0/8 are left to the admission plugin LoopbackEndpoints.

Source: Kubernetes pkg/registry/discovery/endpointslice, pkg/apis/discovery/validation and, for
Endpoints, pkg/apis/core/validation.
"""

from collections.abc import Callable
from typing import Any, Final

from pybernetes.machinery import names
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import Context, Strategy
from ..rules import checks, ips
from ..rules.checks import Causes
from .containers import PROTOCOLS

ENDPOINTS_MAX: Final = 1000
ADDRESSES_MAX: Final = 100
PORTS_MAX: Final = 20_000
HINTS_MAX: Final = 8
"""Maximum number of zone hints, and of node hints, per endpoint."""

_ADDRESS_TYPES: Final = ("FQDN", "IPv4", "IPv6")
_DEPRECATED_TOPOLOGY: Final = "deprecatedTopology"


def _ports_cell(endpoint_slice: Json) -> str:
    texts = [
        str(port.get("port", port.get("name", "*")))
        for port in trees.list_at(endpoint_slice, "ports")
    ]
    return cols.first_few(texts, default="") or cols.UNSET


def _addresses_cell(endpoint_slice: Json) -> str:
    texts = [
        address
        for endpoint in trees.list_at(endpoint_slice, "endpoints")
        for address in endpoint.get("addresses") or ()
    ]
    return cols.first_few(texts, default=cols.UNSET)


class EndpointSlices(Strategy):
    """discovery.k8s.io/v1 EndpointSlice."""

    skips_schema_validation = True
    has_generation = True
    counts_dropped_fields = True
    columns = (
        cols.NAME,
        cols.at("AddressType", "addressType"),
        cols.computed("Ports", _ports_cell, "Ports of every endpoint."),
        cols.computed("Endpoints", _addresses_cell, "Addresses of the endpoints."),
        cols.AGE,
    )

    def default(self, obj: Json) -> None:
        """Default each port's name to "" and its protocol to TCP."""
        for port in trees.list_at(obj, "ports"):
            port.setdefault("name", "")
            port.setdefault("protocol", "TCP")

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        """Drop deprecatedTopology, which nodeName and zone replace."""
        super().prepare_for_create(obj, ctx)
        _drop_deprecated_topology(obj)

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        """Drop deprecatedTopology if the endpoints change."""
        super().prepare_for_update(new, old, ctx)
        if new.get("endpoints") != old.get("endpoints"):
            _drop_deprecated_topology(new)

    def desired_state(self, obj: Json) -> Json:
        """Count label changes towards the generation too."""
        return super().desired_state(obj) | {"labels": trees.labels_of(obj)}

    def validate(self, obj: Json) -> Causes:
        """Validate the addressType and ports."""
        yield from checks.required_one_of("addressType", obj.get("addressType"), _ADDRESS_TYPES)
        yield from _validate_slice_ports(obj)

    def validate_create(self, obj: Json) -> Causes:
        """Validate the endpoints. `validate_update` uses this too."""
        count = len(trees.list_at(obj, "endpoints"))
        if count > ENDPOINTS_MAX:
            yield checks.too_many("endpoints", count, ENDPOINTS_MAX)
            return
        for path, endpoint in trees.indexed(obj, "endpoints"):
            yield from _validate_slice_endpoint(path, endpoint, trees.text_at(obj, "addressType"))

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Validate the endpoints if they change. The addressType is immutable."""
        if new.get("endpoints") != old.get("endpoints"):
            yield from checks.newly_invalid(self.validate_create, new, old)
        yield from checks.immutable("addressType", new.get("addressType"), old.get("addressType"))


def _drop_deprecated_topology(endpoint_slice: Json) -> None:
    for endpoint in trees.list_at(endpoint_slice, "endpoints"):
        endpoint.pop(_DEPRECATED_TOPOLOGY, None)


def _validate_slice_ports(endpoint_slice: Json) -> Causes:
    count = len(trees.list_at(endpoint_slice, "ports"))
    if count > PORTS_MAX:
        yield checks.too_many("ports", count, PORTS_MAX)
        return
    seen_names: set[str] = set()
    for path, port in trees.indexed(endpoint_slice, "ports"):
        name = port.get("name") or ""
        if name:
            yield from checks.named(f"{path}.name", name, names.dns1123_label_errors)
        if name in seen_names:
            yield checks.duplicate(f"{path}.name", name)
        seen_names.add(name)
        yield from checks.unset_or_one_of(f"{path}.protocol", port.get("protocol"), PROTOCOLS)
        yield from _validate_app_protocol(path, port)


def _validate_app_protocol(path: str, port: Json) -> Causes:
    if port.get("appProtocol") is not None:
        yield from checks.named(
            f"{path}.appProtocol", port["appProtocol"], names.qualified_name_errors
        )


def _validate_slice_endpoint(path: str, endpoint: Json, address_type: str) -> Causes:
    addresses = trees.list_at(endpoint, "addresses")
    addresses_path = f"{path}.addresses"
    if not addresses:
        yield checks.required(addresses_path, "must contain at least 1 address")
    elif len(addresses) > ADDRESSES_MAX:
        yield checks.too_many(addresses_path, len(addresses), ADDRESSES_MAX)
    for index, address in enumerate(addresses):
        yield from _validate_slice_address(addresses_path, index, address, address_type)
    if endpoint.get("nodeName") is not None:
        yield from checks.named(
            f"{path}.nodeName", endpoint["nodeName"], names.dns1123_subdomain_errors
        )
    yield from checks.labels(
        f"{path}.{_DEPRECATED_TOPOLOGY}", trees.dict_at(endpoint, _DEPRECATED_TOPOLOGY)
    )
    if endpoint.get("hostname") is not None:
        yield from checks.named(
            f"{path}.hostname", endpoint["hostname"], names.dns1123_label_errors
        )
    hints = trees.dict_at(endpoint, "hints")
    for key, name_rule in (
        ("forZones", names.label_value_errors),
        ("forNodes", names.dns1123_subdomain_errors),
    ):
        entries = trees.list_at(hints, key)
        if len(entries) > HINTS_MAX:
            yield checks.too_many(f"{path}.hints.{key}", len(entries), HINTS_MAX)
            return
        yield from _validate_hints(f"{path}.hints.{key}", entries, name_rule)


def _validate_hints(
    path: str, hints: list[Any], name_rule: Callable[[str], names.Messages]
) -> Causes:
    seen_names: set[str] = set()
    for index, hint in enumerate(hints):
        name = hint.get("name") or ""
        if name in seen_names:
            yield checks.duplicate(f"{path}[{index}].name", name)
        seen_names.add(name)
        yield from checks.named(f"{path}[{index}].name", name, name_rule)


def _validate_slice_address(list_path: str, index: int, address: str, address_type: str) -> Causes:
    path = f"{list_path}[{index}]"
    if address_type == "FQDN":
        yield from _validate_fqdn(path, address)
    elif address_type in ("IPv4", "IPv6"):
        syntax_errors = list(ips.address(path, address, canonical=address_type == "IPv6"))
        yield from syntax_errors
        if not syntax_errors:
            if ips.family(address) != address_type:
                yield checks.invalid(list_path, address, f"must be an {address_type} address")
            yield from ips.reachable(path, address, loopback=True)


def _validate_fqdn(path: str, name: str) -> Causes:
    """Require an FQDN of at least two labels; report only the first error."""
    if not name:
        yield checks.required(path)
        return
    name = name.removesuffix(".")
    if messages := names.dns1123_subdomain_errors(name):
        yield checks.invalid(path, name, ",".join(messages))
    elif "." not in name:
        detail = "should be a domain with at least two segments separated by dots"
        yield checks.invalid(path, name, detail)
    else:
        for label in name.split("."):
            if messages := names.dns1123_label_errors(label):
                yield checks.invalid(path, label, ",".join(messages))
                return


def _subsets_cell(endpoints: Json) -> str:
    texts: list[str] = []
    for subset in trees.list_at(endpoints, "subsets"):
        hosts = [address.get("ip") or "" for address in subset.get("addresses") or ()]
        ports = [port.get("port") for port in subset.get("ports") or ()]
        if not ports:
            texts += hosts
        for port in ports:
            texts += [f"[{host}]:{port}" if ":" in host else f"{host}:{port}" for host in hosts]
    return cols.first_few(texts, default="" if endpoints.get("subsets") else cols.NONE)


class Endpoints(Strategy):
    """v1 Endpoints."""

    skips_schema_validation = True
    creates_on_update = True
    columns = (
        cols.NAME,
        cols.computed("Endpoints", _subsets_cell, "Addresses and ports that are ready."),
        cols.AGE,
    )

    def default(self, obj: Json) -> None:
        """Default each port's protocol to TCP."""
        for subset in trees.list_at(obj, "subsets"):
            for port in trees.list_at(subset, "ports"):
                port.setdefault("protocol", "TCP")

    def validate(self, obj: Json) -> Causes:
        """Validate the subsets."""
        for subset_path, subset in trees.indexed(obj, "subsets"):
            if not subset.get("addresses") and not subset.get("notReadyAddresses"):
                yield checks.required(
                    subset_path, "must specify `addresses` or `notReadyAddresses`"
                )
            for list_name in ("addresses", "notReadyAddresses"):
                for address_path, address in trees.indexed(
                    subset, list_name, base=f"{subset_path}."
                ):
                    yield from _validate_subset_address(address_path, address)
            is_single_port = len(trees.list_at(subset, "ports")) == 1
            for port_path, port in trees.indexed(subset, "ports", base=f"{subset_path}."):
                if port.get("name") or not is_single_port:
                    name = port.get("name")
                    yield from checks.required_name(
                        f"{port_path}.name", name, names.dns1123_label_errors
                    )
                yield from checks.port(f"{port_path}.port", port.get("port") or 0)
                protocol_path = f"{port_path}.protocol"
                yield from checks.required_one_of(protocol_path, port.get("protocol"), PROTOCOLS)
                yield from _validate_app_protocol(port_path, port)


def _validate_subset_address(path: str, address: Json) -> Causes:
    ip = address.get("ip") or ""
    yield from ips.address(f"{path}.ip", ip)
    if address.get("hostname"):
        yield from checks.named(f"{path}.hostname", address["hostname"], names.dns1123_label_errors)
    if address.get("nodeName") is not None:
        yield from checks.named(
            f"{path}.nodeName", address["nodeName"], names.dns1123_subdomain_errors
        )
    yield from ips.reachable(f"{path}.ip", ip, loopback=True)
