"""networking.k8s.io/v1: NetworkPolicy, IPAddress, ServiceCIDR.

Source: Kubernetes pkg/registry/networking, pkg/apis/networking/validation.
"""

from dataclasses import replace
from ipaddress import ip_network
from typing import Final

from pybernetes.machinery import names
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import OBJECT_METADATA, Context, Strategy
from ..rules import checks, ips
from ..rules.checks import Causes

_DIRECTIONS_AND_PEERS_KEYS: Final = (("ingress", "from"), ("egress", "to"))
"""Each list of rules in a NetworkPolicy, with the key under which a rule lists its peers."""
_PROTOCOLS: Final = ("TCP", "UDP", "SCTP")
_STATUS_WIPING_GATE: Final = "ServiceCIDRStatusFieldWiping"
"""The feature gate without which clients can write a ServiceCIDR's status with its spec."""
_POLICY_TYPES: Final = ("Ingress", "Egress")


class NetworkPolicies(Strategy):
    """networking.k8s.io/v1 NetworkPolicy."""

    skips_schema_validation = True
    has_generation = True
    columns = (
        cols.NAME,
        cols.computed(
            "Pod-Selector",
            lambda obj: cols.selector_text(trees.dict_at(obj, "spec.podSelector")),
            "The pods that the policy applies to.",
        ),
        cols.AGE,
    )

    def default(self, obj: Json) -> None:
        """Default policyTypes to Ingress, plus Egress if there are egress rules."""
        spec = trees.ensure(obj, "spec")
        if not spec.get("policyTypes"):
            spec["policyTypes"] = ["Ingress", "Egress"] if spec.get("egress") else ["Ingress"]

    def validate(self, obj: Json) -> Causes:
        """Validate the selectors, ports, peers and policy types."""
        yield from checks.label_selector("spec.podSelector", trees.at(obj, "spec.podSelector"))
        for direction, peers_key in _DIRECTIONS_AND_PEERS_KEYS:
            for rule_path, rule in trees.indexed(obj, f"spec.{direction}"):
                for port_path, port in trees.indexed(rule, "ports", base=f"{rule_path}."):
                    yield from _validate_port(port_path, port)
                for peer_path, peer in trees.indexed(rule, peers_key, base=f"{rule_path}."):
                    yield from _validate_peer(peer_path, peer)
        policy_types = trees.list_at(obj, "spec.policyTypes")
        if len(policy_types) > len(_POLICY_TYPES):
            yield checks.invalid(
                "spec.policyTypes", policy_types, "may not specify more than two policyTypes"
            )
            return
        for index, type_ in enumerate(policy_types):
            if type_ not in _POLICY_TYPES:
                yield checks.not_supported(f"spec.policyTypes[{index}]", type_, _POLICY_TYPES)


def _validate_port(field: str, policy_port: Json) -> Causes:
    port = policy_port.get("port")
    end_port = policy_port.get("endPort")
    yield from checks.unset_or_one_of(f"{field}.protocol", policy_port.get("protocol"), _PROTOCOLS)
    if isinstance(port, int):
        yield from checks.port(f"{field}.port", port)
        if end_port is not None:
            if end_port < port:
                yield checks.invalid(
                    f"{field}.endPort", end_port, "must be greater than or equal to `port`"
                )
            yield from checks.port(f"{field}.endPort", end_port)
        return
    if end_port is not None:
        problem = "not specified" if port is None else "non-numeric"
        yield checks.invalid(
            f"{field}.endPort", end_port, f"may not be specified when `port` is {problem}"
        )
    if port is not None:
        yield from checks.named(f"{field}.port", port, names.port_name_errors)


def _validate_peer(field: str, peer: Json) -> Causes:
    for key in ("podSelector", "namespaceSelector"):
        yield from checks.label_selector(f"{field}.{key}", peer.get(key))
    ip_block = peer.get("ipBlock")
    if ip_block is not None:
        yield from _validate_ip_block(f"{field}.ipBlock", ip_block)
    set_keys = [
        key for key in ("podSelector", "namespaceSelector", "ipBlock") if peer.get(key) is not None
    ]
    if not set_keys:
        yield checks.required(field, "must specify a peer")
    elif len(set_keys) > 1 and ip_block is not None:
        yield checks.forbidden(field, "may not specify both ipBlock and another peer")


def _validate_ip_block(field: str, block: Json) -> Causes:
    cidr = block.get("cidr") or ""
    if not cidr:
        yield checks.required(f"{field}.cidr")
        return
    syntax_errors = list(ips.cidr(f"{field}.cidr", cidr))
    yield from syntax_errors
    if syntax_errors:
        return
    network = ip_network(cidr)
    for except_field, except_cidr in trees.indexed(block, "except", base=f"{field}."):
        syntax_errors = list(ips.cidr(except_field, except_cidr))
        yield from syntax_errors
        if syntax_errors:
            continue
        excluded = ip_network(except_cidr)
        is_within = excluded.version == network.version and excluded.network_address in network
        if not is_within or excluded.prefixlen <= network.prefixlen:
            yield checks.invalid(except_field, except_cidr, "must be a strict subset of `cidr`")


def _parent_cell(address: Json) -> str:
    """Return the ParentRef cell of an IPAddress, such as `services/default/web`."""
    parent_ref = trees.at(address, "spec.parentRef")
    if not parent_ref:
        return cols.NONE
    group = f".{parent_ref['group']}" if parent_ref.get("group") else ""
    parts = (
        f"{parent_ref.get('resource', '')}{group}".lower(),
        parent_ref.get("namespace"),
        parent_ref["name"],
    )
    return "/".join(part for part in parts if part)


def _address_name_errors(value: str) -> names.Messages:
    return ips.address_errors(value, canonical=True)


class IpAddresses(Strategy):
    """networking.k8s.io/v1 IPAddress: its name is the address."""

    skips_schema_validation = True
    name_rule = staticmethod(_address_name_errors)
    columns = (
        cols.NAME,
        cols.computed("ParentRef", _parent_cell, "The object that the address is allocated to."),
        replace(cols.AGE, name=""),  # Kubernetes has this cell, but no column for it
    )

    def default(self, obj: Json) -> None:
        """Use generateName as the name, without a random suffix."""
        if not trees.name_of(obj) and (prefix := trees.text_at(obj, "metadata.generateName")):
            obj["metadata"]["name"] = prefix

    def validate(self, obj: Json) -> Causes:
        """Require a valid parentRef."""
        field = "spec.parentRef"
        parent = trees.at(obj, "spec.parentRef")
        if parent is None:
            yield checks.required(field)
            return
        if group := parent.get("group"):
            yield from checks.named(f"{field}.group", group, names.dns1123_subdomain_errors)
        for key in ("resource", "name"):
            yield from checks.required_name(
                f"{field}.{key}", parent.get(key), names.path_segment_errors
            )
        if namespace := parent.get("namespace"):
            yield from checks.named(f"{field}.namespace", namespace, names.path_segment_errors)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The parentRef is immutable."""
        parent = trees.dict_at(new, "spec.parentRef")
        if parent != trees.at(old, "spec.parentRef"):
            parent_in_go_form = checks.with_go_names(
                parent, Group="group", Resource="resource", Namespace="namespace", Name="name"
            )
            yield checks.invalid("spec.parentRef", parent_in_go_form, checks.IMMUTABLE)


class ServiceCidrs(Strategy):
    """networking.k8s.io/v1 ServiceCIDR."""

    skips_schema_validation = True
    has_status = True
    status_preserves = OBJECT_METADATA
    columns = (
        cols.NAME,
        cols.computed(
            "CIDRs",
            lambda obj: ",".join(trees.list_at(obj, "spec.cidrs")),
            "IP address ranges for Services.",
        ),
        cols.AGE,
    )

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        """Discard the status that the client sent, unless the feature gate is off."""
        if not ctx.release.disables(_STATUS_WIPING_GATE):
            super().prepare_for_create(obj, ctx)

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        """Keep spec and status writes apart. With the gate off, a spec write may change both."""
        if ctx.subresource or not ctx.release.disables(_STATUS_WIPING_GATE):
            super().prepare_for_update(new, old, ctx)

    def validate_create(self, obj: Json) -> Causes:
        """Require one CIDR, or one per IP family."""
        field = "spec.cidrs"
        cidrs = trees.list_at(obj, "spec.cidrs")
        if not cidrs:
            yield checks.required(field, "at least one CIDR required")
            return
        if len(cidrs) > 2:
            yield checks.invalid(field, {"CIDRs": cidrs}, "may only hold up to 2 values")
            return
        for index, cidr in enumerate(cidrs):
            yield from ips.cidr(f"{field}[{index}]", cidr, canonical=True)
        if len(cidrs) == 1:
            return
        first_address, _, _ = cidrs[0].partition("/")
        is_first_address_valid = bool(ips.family(first_address))
        # An invalid first address was reported above.
        if is_first_address_valid and not ips.are_dual(cidrs):
            yield checks.invalid(
                field,
                cidrs,
                "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and "
                "2001:db8::/64",
            )

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Existing CIDRs are immutable; one of the other IP family may be added."""
        field = "spec.cidrs"
        new_cidrs = trees.list_at(new, "spec.cidrs")
        old_cidrs = trees.list_at(old, "spec.cidrs")
        if len(new_cidrs) < len(old_cidrs) or len(new_cidrs) > 2:
            yield checks.invalid(field, new_cidrs, checks.IMMUTABLE)
            return
        for index, cidr in enumerate(old_cidrs):
            yield from checks.immutable(f"{field}[{index}]", new_cidrs[index], cidr)
        if len(new_cidrs) > len(old_cidrs):
            yield from self.validate_create(new)
