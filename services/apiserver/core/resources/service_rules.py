"""Validation of a Service by its type, and of the fields that are immutable on update.

Source: Kubernetes pkg/apis/core/validation/validation.go (ValidateService,
ValidateServiceClusterIPsRelatedFields, ValidateServiceUpdate).
"""

from collections.abc import Sequence
from typing import Any

from pybernetes.machinery import names, well_known
from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks, ips
from ..rules.checks import Causes
from .containers import PROTOCOLS
from .probes import validate_port_reference

HEADLESS = "None"
SERVICE_TYPES = ("ClusterIP", "ExternalName", "LoadBalancer", "NodePort")
FAMILIES = ("IPv4", "IPv6")
TRAFFIC_POLICIES = ("Cluster", "Local")
WITH_NODE_PORTS = ("NodePort", "LoadBalancer")

_SESSION_AFFINITIES = ("ClientIP", "None")
_AFFINITY_TIMEOUT_MAX_S = 86_400
_FAMILY_POLICIES = ("PreferDualStack", "RequireDualStack", "SingleStack")
_TRAFFIC_DISTRIBUTIONS = ("PreferClose", "PreferSameZone", "PreferSameNode")
_CLUSTER_IPS_MAX = 2
_LOAD_BALANCER_ONLY_DETAIL = "may only be used when `type` is 'LoadBalancer'"
_IMMUTABLE_ONCE_SET_DETAIL = "may not change once set"


def type_of(service: Json) -> str:
    """Return spec.type, with its default."""
    return trees.text_at(service, "spec.type") or "ClusterIP"


def is_headless(service: Json) -> bool:
    """Return whether the Service is headless (`clusterIP: None`)."""
    return trees.list_at(service, "spec.clusterIPs") == [HEADLESS]


def is_externally_accessible(service: Json) -> bool:
    """Return whether the service can be reached from outside the cluster."""
    service_type = type_of(service)
    has_addresses = bool(trees.list_at(service, "spec.externalIPs"))
    return service_type in WITH_NODE_PORTS or (service_type == "ClusterIP" and has_addresses)


def has_health_port(service: Json) -> bool:
    """Return whether the Service needs a healthCheckNodePort."""
    is_local = trees.text_at(service, "spec.externalTrafficPolicy") == "Local"
    return is_local and type_of(service) == "LoadBalancer"


def validate_topology_annotations(service: Json) -> Causes:
    """Require the old and new topology annotations to agree if both are set."""
    annotations = trees.annotations_of(service)
    hints = annotations.get(well_known.TOPOLOGY_HINTS)
    mode = annotations.get(well_known.TOPOLOGY_MODE)
    if None not in (hints, mode) and hints != mode:
        detail = f"must match annotations[{well_known.TOPOLOGY_HINTS}] when both are specified"
        yield checks.invalid(f"metadata.annotations[{well_known.TOPOLOGY_MODE}]", mode, detail)


def validate_service(service: Json) -> Causes:
    """Validate a Service's spec."""
    spec = trees.dict_at(service, "spec")
    service_type = type_of(service)
    if not spec.get("ports") and not is_headless(service) and service_type != "ExternalName":
        yield checks.required("spec.ports")
    if service_type in WITH_NODE_PORTS and is_headless(service):
        detail = f"may not be set to 'None' for {service_type} services"
        yield checks.invalid("spec.clusterIPs[0]", HEADLESS, detail)
    elif service_type == "ExternalName":
        yield from _validate_external_name(spec)
    yield from _validate_ports(spec)
    yield from checks.labels("spec.selector", trees.dict_at(spec, "selector"))
    yield from _validate_affinity(spec)
    if service_type != "ExternalName":
        yield from validate_cluster_ips(spec)
    for field, address in trees.indexed(spec, "externalIPs", base="spec."):
        syntax_errors = list(ips.address(field, address))
        if syntax_errors:
            yield from syntax_errors
        else:
            yield from ips.reachable(field, address)
    yield from checks.one_of("spec.type", service_type, SERVICE_TYPES)
    yield from _validate_port_numbers(spec, service_type)
    yield from _validate_source_ranges(service, service_type)
    yield from _validate_balancer(spec, service_type)
    yield from _validate_traffic(service)


def validate_service_update(new: Json, old: Json) -> Causes:
    """Forbid changing cluster IPs and IP families, except to add or release the secondary one."""
    service_types = (type_of(new), type_of(old))
    are_headless = (is_headless(new), is_headless(old))
    involves_external_name = "ExternalName" in service_types
    # Old and new addresses are compared only if the new ones have no errors of their own.
    if not involves_external_name and not any(validate_cluster_ips(trees.dict_at(new, "spec"))):
        if not all(are_headless):
            yield from _validate_dual_stack_update(new, old, "clusterIPs")
        if not any(are_headless):
            yield from _validate_dual_stack_update(new, old, "ipFamilies")
    if service_types == ("LoadBalancer", "LoadBalancer"):
        class_name = trees.at(new, "spec.loadBalancerClass")
        if class_name != trees.at(old, "spec.loadBalancerClass"):
            yield checks.invalid("spec.loadBalancerClass", class_name, _IMMUTABLE_ONCE_SET_DETAIL)
    if has_health_port(new) and has_health_port(old):
        port = trees.int_at(new, "spec.healthCheckNodePort")
        if port != trees.int_at(old, "spec.healthCheckNodePort"):
            yield checks.forbidden("spec.healthCheckNodePort", checks.IMMUTABLE)


def validate_balancer_status(service: Json) -> Causes:
    """Validate status.loadBalancer."""
    ingress_field = "status.loadBalancer.ingress"
    entries = trees.list_at(service, ingress_field)
    if entries and type_of(service) != "LoadBalancer":
        yield checks.forbidden(ingress_field, "may only be used when `spec.type` is 'LoadBalancer'")
        return
    for entry_field, entry in trees.indexed(service, ingress_field):
        address = entry.get("ip")
        mode = entry.get("ipMode")
        hostname = entry.get("hostname")
        if address:
            yield from ips.address(f"{entry_field}.ip", address)
        if address and mode is None:
            yield checks.required(f"{entry_field}.ipMode", "must be specified when `ip` is set")
        elif mode is not None and not address:
            detail = "may not be specified when `ip` is not set"
            yield checks.forbidden(f"{entry_field}.ipMode", detail)
        elif mode is not None:
            yield from checks.unset_or_one_of(f"{entry_field}.ipMode", mode, ("Proxy", "VIP"))
        if hostname:
            yield from checks.named(
                f"{entry_field}.hostname", hostname, names.dns1123_subdomain_errors
            )
            yield from ips.not_an_address(f"{entry_field}.hostname", hostname)


def _validate_external_name(spec: Json) -> Causes:
    for key in ("clusterIPs", "ipFamilies", "ipFamilyPolicy"):
        if spec.get(key) not in (None, []):
            yield checks.forbidden(f"spec.{key}", "may not be set for ExternalName services")
    name = (spec.get("externalName") or "").removesuffix(".")
    yield from checks.required_name("spec.externalName", name, names.dns1123_subdomain_errors)


def _validate_ports(spec: Json) -> Causes:
    seen_names: set[str] = set()
    has_multiple_ports = len(trees.list_at(spec, "ports")) > 1
    for field, port in trees.indexed(spec, "ports", base="spec."):
        name = port.get("name") or ""
        number = port.get("port") or 0
        if name or has_multiple_ports:
            yield from checks.required_name(f"{field}.name", name, names.dns1123_label_errors)
        if name in seen_names:
            yield checks.duplicate(f"{field}.name", name)
        if name:
            seen_names.add(name)
        yield from checks.port(f"{field}.port", number)
        yield from checks.required_one_of(f"{field}.protocol", port.get("protocol"), PROTOCOLS)
        yield from validate_port_reference(port.get("targetPort"), f"{field}.targetPort")
        if (app_protocol := port.get("appProtocol")) is not None:
            yield from checks.named(
                f"{field}.appProtocol", app_protocol, names.qualified_name_errors
            )


def _validate_affinity(spec: Json) -> Causes:
    affinity = spec.get("sessionAffinity")
    config = spec.get("sessionAffinityConfig")
    field = "spec.sessionAffinityConfig"
    yield from checks.required_one_of("spec.sessionAffinity", affinity, _SESSION_AFFINITIES)
    seconds = trees.at(config, "clientIP.timeoutSeconds")
    if affinity == "ClientIP" and not 0 < (seconds or 0) <= _AFFINITY_TIMEOUT_MAX_S:
        detail = f"must be greater than 0 and less than {_AFFINITY_TIMEOUT_MAX_S}"
        yield checks.invalid(f"{field}.clientIP.timeoutSeconds", seconds, detail)


def validate_cluster_ips(spec: Json) -> Causes:
    """Validate the cluster IPs and IP families against each other."""
    field = "spec.clusterIPs"
    cluster_ip = spec.get("clusterIP") or ""
    cluster_ips = trees.list_at(spec, "clusterIPs")
    families = trees.list_at(spec, "ipFamilies")
    if cluster_ip and not cluster_ips:
        yield checks.required(field)
    elif cluster_ip and cluster_ips[0] != cluster_ip:
        yield checks.invalid(field, cluster_ips, "first value must match `clusterIP`")
    elif cluster_ips and not cluster_ip:
        yield checks.invalid(field, cluster_ips, "must be empty when `clusterIP` is not specified")
    for index, family in enumerate(families):
        if family not in FAMILIES:
            yield checks.not_supported(f"spec.ipFamilies[{index}]", family, FAMILIES)
        if family in families[:index]:
            yield checks.duplicate(f"spec.ipFamilies[{index}]", family)
    yield from checks.unset_or_one_of(
        "spec.ipFamilyPolicy", spec.get("ipFamilyPolicy"), _FAMILY_POLICIES
    )
    syntax_errors = list(_validate_cluster_ip_syntax(cluster_ips, field))
    yield from syntax_errors
    if len(cluster_ips) > _CLUSTER_IPS_MAX:
        yield checks.invalid(field, cluster_ips, f"may only hold up to {_CLUSTER_IPS_MAX} values")
    if syntax_errors or cluster_ips == [HEADLESS]:
        return
    if len(cluster_ips) > 1 and not ips.are_dual(cluster_ips):
        detail = "may specify no more than one IP for each IP family"
        yield checks.invalid(field, cluster_ips, detail)
    for index, (address, family) in enumerate(zip(cluster_ips, families, strict=False)):
        if family in FAMILIES and ips.family(address) != family:
            detail = f"expected an {family} value as indicated by `ipFamilies[{index}]`"
            yield checks.invalid(f"{field}[{index}]", address, detail)


def _validate_cluster_ip_syntax(addresses: Sequence[str], field: str) -> Causes:
    for index, address in enumerate(addresses):
        if index > 0 or address != HEADLESS:
            yield from ips.address(f"{field}[{index}]", address)
        elif len(addresses) > 1:
            yield checks.invalid(field, addresses, "'None' must be the first and only value")


def _validate_port_numbers(spec: Json, service_type: str) -> Causes:
    """Forbid node ports in a ClusterIP Service, and duplicate ports or node ports."""
    ports = trees.indexed(spec, "ports", base="spec.")
    for field, port in ports:
        if service_type == "ClusterIP" and port.get("nodePort"):
            yield checks.forbidden(
                f"{field}.nodePort", "may not be used when `type` is 'ClusterIP'"
            )
    seen_node_ports: set[tuple[Any, Any]] = set()
    for field, port in ports:
        protocol_and_node_port = port.get("protocol"), port.get("nodePort")
        if protocol_and_node_port in seen_node_ports:
            yield checks.duplicate(f"{field}.nodePort", port["nodePort"])
        if port.get("nodePort"):
            seen_node_ports.add(protocol_and_node_port)
    seen_ports: set[tuple[Any, Any]] = set()
    for field, port in ports:
        protocol = port.get("protocol")
        number = port.get("port")
        if (protocol, number) in seen_ports:
            # Kubernetes' message shows a Go struct in which only these two fields are set.
            value = {
                "Name": "",
                "Protocol": protocol,
                "AppProtocol": None,
                "Port": number,
                "TargetPort": 0,
                "NodePort": 0,
            }
            yield checks.duplicate(field, value)
        seen_ports.add((protocol, number))


def _validate_source_ranges(service: Json, service_type: str) -> Causes:
    """Validate loadBalancerSourceRanges or, if there are none, the older annotation."""
    source_ranges = trees.list_at(service, "spec.loadBalancerSourceRanges")
    annotation = trees.annotations_of(service).get(well_known.SOURCE_RANGES)
    if source_ranges:
        field = "spec.LoadBalancerSourceRanges"
        if service_type != "LoadBalancer":
            yield checks.forbidden(field, _LOAD_BALANCER_ONLY_DETAIL)
        for index, cidr in enumerate(source_ranges):
            yield from ips.cidr(f"{field}[{index}]", cidr.strip())
    elif annotation is not None:
        field = f"metadata.annotations[{well_known.SOURCE_RANGES}]"
        if service_type != "LoadBalancer":
            yield checks.forbidden(field, _LOAD_BALANCER_ONLY_DETAIL)
        if annotation and annotation.strip():
            for cidr in annotation.split(","):
                yield from ips.cidr(field, cidr.strip())


def _validate_balancer(spec: Json, service_type: str) -> Causes:
    class_name = spec.get("loadBalancerClass")
    allocate_key = "allocateLoadBalancerNodePorts"
    if service_type != "LoadBalancer":
        for key in (allocate_key, "loadBalancerClass"):
            if spec.get(key) is not None:
                yield checks.forbidden(f"spec.{key}", _LOAD_BALANCER_ONLY_DETAIL)
    elif class_name is not None:
        yield from checks.named("spec.loadBalancerClass", class_name, names.qualified_name_errors)


def _validate_traffic(service: Json) -> Causes:
    spec = trees.dict_at(service, "spec")
    external_policy = spec.get("externalTrafficPolicy")
    health_port = spec.get("healthCheckNodePort")
    if is_externally_accessible(service):
        yield from checks.required_one_of(
            "spec.externalTrafficPolicy", external_policy, TRAFFIC_POLICIES
        )
    elif external_policy:
        detail = "may only be set for externally-accessible services"
        yield checks.invalid("spec.externalTrafficPolicy", external_policy, detail)
    if health_port and not has_health_port(service):
        detail = (
            "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'"
        )
        yield checks.invalid("spec.healthCheckNodePort", health_port, detail)
    elif health_port:  # if unset, it is allocated later
        yield from checks.port("spec.healthCheckNodePort", health_port)
    for key, supported in (
        ("internalTrafficPolicy", TRAFFIC_POLICIES),
        ("trafficDistribution", _TRAFFIC_DISTRIBUTIONS),
    ):
        yield from checks.unset_or_one_of(f"spec.{key}", spec.get(key), supported)


def _validate_dual_stack_update(
    new: Json,
    old: Json,
    key: str,
) -> Causes:
    """Forbid changing clusterIPs or ipFamilies, except to add or release the secondary value."""
    field = f"spec.{key}"
    new_values = trees.list_at(new, field)
    old_values = trees.list_at(old, field)
    if len(new_values) == len(old_values):
        for index, old_value in enumerate(old_values):
            if old_value != new_values[index]:
                # For ipFamilies, the error always names index 0.
                reported_index = index if key == "clusterIPs" else 0
                yield checks.invalid(
                    f"{field}[{reported_index}]", new_values, _IMMUTABLE_ONCE_SET_DETAIL
                )
        return
    if old_values and not new_values and key == "clusterIPs":
        yield checks.invalid(f"{field}[0]", new_values, "primary clusterIP can not be unset")
    if old_values and new_values and new_values[0] != old_values[0]:
        yield checks.invalid(
            f"{field}[0]", trees.list_at(new, "spec.clusterIPs"), _IMMUTABLE_ONCE_SET_DETAIL
        )
