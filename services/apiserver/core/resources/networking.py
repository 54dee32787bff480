"""networking.k8s.io/v1: NetworkPolicy, IPAddress, ServiceCIDR.

Each `Strategy` holds the defaults, validation and `kubectl get` columns of one resource. Validators
yield `Causes`, which are field errors. They cover the structure too, hence
`skips_schema_validation`. `trees` reads JSON by dotted path; `trees.indexed` returns each item of a
list with its field path, such as `spec.ingress[0]`.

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

_DIRECTIONS: Final = (("ingress", "from"), ("egress", "to"))
"""Each list of rules in a NetworkPolicy, with the key under which a rule lists its peers."""
_PROTOCOLS: Final = ("TCP", "UDP", "SCTP")
_STATUS_WIPING: Final = "ServiceCIDRStatusFieldWiping"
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
            lambda obj: cols.selector_text(trees.members(obj, "spec.podSelector")),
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
        for direction, peers_key in _DIRECTIONS:
            for path, rule in trees.indexed(obj, f"spec.{direction}"):
                for item_path, port in trees.indexed(rule, "ports", f"{path}."):
                    yield from _validate_port(item_path, port)
                for item_path, peer in trees.indexed(rule, peers_key, f"{path}."):
                    yield from _validate_peer(item_path, peer)
        types = trees.items(obj, "spec.policyTypes")
        if len(types) > len(_POLICY_TYPES):
            yield checks.invalid(
                "spec.policyTypes", types, "may not specify more than two policyTypes"
            )
            return
        for index, type_ in enumerate(types):
            if type_ not in _POLICY_TYPES:
                yield checks.not_supported(f"spec.policyTypes[{index}]", type_, _POLICY_TYPES)


def _validate_port(field: str, entry: Json) -> Causes:
    port = entry.get("port")
    end_port = entry.get("endPort")
    yield from checks.unset_or_one_of(f"{field}.protocol", entry.get("protocol"), _PROTOCOLS)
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
        yield from checks.named(f"{field}.port", port, names.port_name)


def _validate_peer(field: str, peer: Json) -> Causes:
    for key in ("podSelector", "namespaceSelector"):
        yield from checks.label_selector(f"{field}.{key}", peer.get(key))
    block = peer.get("ipBlock")
    if block is not None:
        yield from _validate_ip_block(f"{field}.ipBlock", block)
    peer_fields = [
        key for key in ("podSelector", "namespaceSelector", "ipBlock") if peer.get(key) is not None
    ]
    if not peer_fields:
        yield checks.required(field, "must specify a peer")
    elif len(peer_fields) > 1 and block is not None:
        yield checks.forbidden(field, "may not specify both ipBlock and another peer")


def _validate_ip_block(field: str, block: Json) -> Causes:
    cidr = block.get("cidr") or ""
    if not cidr:
        yield checks.required(f"{field}.cidr")
        return
    faults = list(ips.cidr(f"{field}.cidr", cidr))
    yield from faults
    if faults:
        return
    network = ip_network(cidr)
    for path, text in trees.indexed(block, "except", f"{field}."):
        faults = list(ips.cidr(path, text))
        yield from faults
        if faults:
            continue
        excluded = ip_network(text)
        is_within = excluded.version == network.version and excluded.network_address in network
        if not is_within or excluded.prefixlen <= network.prefixlen:
            yield checks.invalid(path, text, "must be a strict subset of `cidr`")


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
        if not trees.name_of(obj) and (prefix := trees.text(obj, "metadata.generateName")):
            obj["metadata"]["name"] = prefix

    def validate(self, obj: Json) -> Causes:
        """Require a valid parentRef."""
        field = "spec.parentRef"
        parent = trees.at(obj, "spec.parentRef")
        if parent is None:
            yield checks.required(field)
            return
        if group := parent.get("group"):
            yield from checks.named(f"{field}.group", group, names.dns1123_subdomain)
        for key in ("resource", "name"):
            yield from checks.required_name(f"{field}.{key}", parent.get(key), names.path_segment)
        if namespace := parent.get("namespace"):
            yield from checks.named(f"{field}.namespace", namespace, names.path_segment)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The parentRef is immutable."""
        parent = trees.members(new, "spec.parentRef")
        if parent != trees.at(old, "spec.parentRef"):
            value = checks.with_go_names(
                parent, Group="group", Resource="resource", Namespace="namespace", Name="name"
            )
            yield checks.invalid("spec.parentRef", value, checks.IMMUTABLE)


class ServiceCidrs(Strategy):
    """networking.k8s.io/v1 ServiceCIDR."""

    skips_schema_validation = True
    has_status = True
    status_preserves = OBJECT_METADATA  # a status update cannot change labels and the like
    columns = (
        cols.NAME,
        cols.computed(
            "CIDRs",
            lambda obj: ",".join(trees.items(obj, "spec.cidrs")),
            "IP address ranges for Services.",
        ),
        cols.AGE,
    )

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        """Discard the status that the client sent, unless the feature gate is off."""
        if not ctx.release.disables(_STATUS_WIPING):
            super().prepare_for_create(obj, ctx)

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        """Keep spec and status writes apart. With the gate off, a spec write may change both."""
        if ctx.subresource or not ctx.release.disables(_STATUS_WIPING):
            super().prepare_for_update(new, old, ctx)

    def validate_create(self, obj: Json) -> Causes:
        """Require one CIDR, or one per IP family."""
        field = "spec.cidrs"
        cidrs = trees.items(obj, "spec.cidrs")
        if not cidrs:
            yield checks.required(field, "at least one CIDR required")
            return
        if len(cidrs) > 2:
            yield checks.invalid(field, {"CIDRs": cidrs}, "may only hold up to 2 values")
            return
        for index, cidr in enumerate(cidrs):
            yield from ips.cidr(f"{field}[{index}]", cidr, canonical=True)
        # `ips.family` is empty if the first address is invalid, which was reported above.
        if len(cidrs) == 2 and not ips.are_dual(cidrs) and ips.family(cidrs[0].partition("/")[0]):
            yield checks.invalid(
                field,
                cidrs,
                "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and "
                "2001:db8::/64",
            )

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Existing CIDRs are immutable; one of the other IP family may be added."""
        field = "spec.cidrs"
        after = trees.items(new, "spec.cidrs")
        before = trees.items(old, "spec.cidrs")
        if len(after) < len(before) or len(after) > 2:
            yield checks.invalid(field, after, checks.IMMUTABLE)
            return
        for index, cidr in enumerate(before):
            yield from checks.immutable(f"{field}[{index}]", after[index], cidr)
        if len(after) > len(before):
            yield from self.validate_create(new)
