"""The defaults, update rules and `kubectl get` columns of v1 Service.

Source: Kubernetes pkg/registry/core/service and pkg/apis/core/validation.
"""

from collections.abc import Iterator

from pybernetes.machinery import errors, names
from pybernetes.machinery.resource import Json, Resource

from .. import columns as cols
from .. import trees
from ..resource import Context, Strategy, keep, selectable
from ..rules.checks import Causes
from .service_families import default_ip_families
from .service_rules import (
    HEADLESS,
    TRAFFIC_POLICIES,
    WITH_NODE_PORTS,
    has_health_port,
    is_externally_accessible,
    type_of,
    validate_balancer_status,
    validate_service,
    validate_service_update,
    validate_topology_annotations,
)

AFFINITY_TIMEOUT_S = 10_800
SERVICES = Resource("", "v1", "Service", "services", namespaced=True)


def needs_cluster_ip(service: Json) -> bool:
    """Return whether the Service has a cluster IP: it is neither headless nor ExternalName."""
    return (
        type_of(service) != "ExternalName" and trees.text_at(service, "spec.clusterIP") != HEADLESS
    )


def needs_node_ports(service: Json) -> bool:
    """Return whether each port needs a node port."""
    service_type = type_of(service)
    if service_type == "LoadBalancer":
        return trees.at(service, "spec.allocateLoadBalancerNodePorts") is not False
    return service_type == "NodePort"


def set_cluster_ip(service: Json, *addresses: str) -> None:
    """Set the allocated cluster IPs, in place."""
    spec = trees.ensure(service, "spec")
    spec["clusterIP"] = addresses[0]
    spec["clusterIPs"] = list(addresses)


def ports_without_node_port(service: Json) -> Iterator[Json]:
    """Yield the ports that still need a node port; the caller sets `nodePort` in them."""
    if needs_node_ports(service):
        yield from (
            port for port in trees.list_at(service, "spec.ports") if not port.get("nodePort")
        )


def node_ports(service: Json) -> list[int]:
    """Return the node ports that a Service has or requests."""
    return [
        port["nodePort"] for port in trees.list_at(service, "spec.ports") if port.get("nodePort")
    ]


def health_port(service: Json | None) -> int:
    """Return the healthCheckNodePort, or 0 if it is not allocated."""
    return trees.int_at(service, "spec.healthCheckNodePort")


def _external_ip_cell(service: Json) -> str:
    """Return the EXTERNAL-IP column of `kubectl get services`."""
    service_type = type_of(service)
    external_ips = trees.list_at(service, "spec.externalIPs")
    if service_type in ("ClusterIP", "NodePort"):
        return ",".join(external_ips) or cols.NONE
    if service_type == "ExternalName":
        return trees.text_at(service, "spec.externalName")
    if service_type == "LoadBalancer":
        ingress = trees.list_at(service, "status.loadBalancer.ingress")
        ingress_addresses = {entry.get("ip") or entry.get("hostname") or "" for entry in ingress}
        return ",".join([*sorted(ingress_addresses - {""}), *external_ips]) or "<pending>"
    return cols.UNKNOWN


def _ports_cell(service: Json) -> str:
    """Return the PORT(S) column of `kubectl get services`."""
    texts = []
    for port in trees.list_at(service, "spec.ports"):
        node_port = f":{port['nodePort']}" if port.get("nodePort") else ""
        texts.append(f"{port.get('port', 0)}{node_port}/{port.get('protocol') or 'TCP'}")
    return ",".join(texts) or cols.NONE


def _cluster_ip_cell(service: Json) -> str:
    addresses = trees.list_at(service, "spec.clusterIPs")
    return addresses[0] if addresses else trees.text_at(service, "spec.clusterIP") or cols.NONE


class Services(Strategy):
    """The hooks that the API server calls when a Service is created or updated."""

    skips_schema_validation = True
    update_errors_first = True
    has_status = True
    creates_on_update = True
    name_rule = staticmethod(names.dns1123_label_errors)
    field_paths = selectable("spec.clusterIP", "spec.type")
    columns = (
        cols.NAME,
        cols.at("Type", "spec.type"),
        cols.computed("Cluster-IP", _cluster_ip_cell, "Cluster IP of the Service."),
        cols.computed("External-IP", _external_ip_cell, "External addresses of the Service."),
        cols.computed("Port(s)", _ports_cell, "Ports, with their node ports."),
        cols.AGE,
        cols.computed(
            "Selector",
            lambda obj: cols.label_text(trees.dict_at(obj, "spec.selector")),
            "Label selector for the Service's pods.",
            wide=True,
        ),
    )

    def default(self, obj: Json) -> None:
        """Default target ports, session affinity and the type-dependent fields."""
        spec = trees.ensure(obj, "spec")
        service_type = type_of(obj)
        for port in trees.list_at(spec, "ports"):
            if port.get("targetPort") in (None, "", 0) and port.get("port"):
                port["targetPort"] = port["port"]
        if spec.get("sessionAffinity") == "ClientIP":
            client_ip_config = trees.ensure(trees.ensure(spec, "sessionAffinityConfig"), "clientIP")
            client_ip_config.setdefault("timeoutSeconds", AFFINITY_TIMEOUT_S)
        else:
            spec.pop("sessionAffinityConfig", None)
        if is_externally_accessible(obj):
            spec.setdefault("externalTrafficPolicy", "Cluster")
        if service_type != "ExternalName":
            spec.setdefault("internalTrafficPolicy", "Cluster")
        if service_type == "LoadBalancer":
            spec.setdefault("allocateLoadBalancerNodePorts", True)
            for entry in trees.list_at(obj, "status.loadBalancer.ingress"):
                if entry.get("ip"):
                    entry.setdefault("ipMode", "VIP")

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        """Clear the load balancer status, and default clusterIPs and the IP families."""
        obj["status"] = {"loadBalancer": {}}
        _default_cluster_ips(trees.ensure(obj, "spec"))
        _drop_unused_internal_policy(obj)
        _default_families_or_raise(obj, old={}, ctx=ctx)

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        """Keep allocated values that the update omits; drop fields that the new type lacks."""
        super().prepare_for_update(new, old, ctx)
        if ctx.subresource:
            return
        spec = trees.ensure(new, "spec")
        old_spec = trees.dict_at(old, "spec")
        if type_of(new) != "ExternalName" and type_of(old) != "ExternalName":
            for key in ("clusterIP", "clusterIPs"):
                if not spec.get(key):
                    keep(spec, old_spec, key)
        _sync_cluster_ips(spec, old_spec)
        _drop_fields_of_old_type(new, old)
        _drop_unused_internal_policy(new)
        if needs_node_ports(new) and needs_node_ports(old):
            _keep_node_ports(new, old)
        if has_health_port(new) and has_health_port(old) and not spec.get("healthCheckNodePort"):
            keep(spec, old_spec, "healthCheckNodePort")
        if type_of(new) != "LoadBalancer" and trees.at(new, "status.loadBalancer"):
            new["status"] = {**new["status"], "loadBalancer": {}}
        _default_families_or_raise(new, old, ctx)

    def validate_metadata(self, obj: Json) -> Causes:
        """Validate the topology annotations."""
        yield from validate_topology_annotations(obj)

    def validate(self, obj: Json) -> Causes:
        yield from validate_service(obj)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Validate the immutable cluster IPs, or the load balancer status."""
        if subresource == "status":
            yield from validate_balancer_status(new)
        else:
            yield from validate_service_update(new, old)


def _drop_fields_of_old_type(new: Json, old: Json) -> None:
    """Drop the fields that only the old type used, unless the update changes them."""
    spec = trees.ensure(new, "spec")
    old_spec = trees.dict_at(old, "spec")
    new_type = type_of(new)
    old_type = type_of(old)
    obsolete_keys: list[str] = []
    if new_type == "ExternalName" and old_type != "ExternalName":
        if all(spec.get(key) == old_spec.get(key) for key in ("clusterIP", "clusterIPs")):
            obsolete_keys += ["clusterIP", "clusterIPs"]
        obsolete_keys += ["ipFamilies", "ipFamilyPolicy"]
    adds_no_node_ports = set(node_ports(new)) <= set(node_ports(old))
    if old_type in WITH_NODE_PORTS and new_type not in WITH_NODE_PORTS and adds_no_node_ports:
        for port in trees.list_at(new, "spec.ports"):
            port.pop("nodePort", None)
    if has_health_port(old) and not has_health_port(new):
        obsolete_keys.append("healthCheckNodePort")
    if old_type == "LoadBalancer" and new_type != "LoadBalancer":
        obsolete_keys += ["allocateLoadBalancerNodePorts", "loadBalancerClass"]
    if is_externally_accessible(old) and not is_externally_accessible(new):
        obsolete_keys.append("externalTrafficPolicy")
    for key in obsolete_keys:
        if spec.get(key) == old_spec.get(key):
            spec.pop(key, None)


def _drop_unused_internal_policy(service: Json) -> None:
    """Drop the internalTrafficPolicy of an ExternalName Service, unless its value is invalid.

    Differs: Kubernetes stores the field, and hides it on reads.
    """
    spec = trees.dict_at(service, "spec")
    if type_of(service) == "ExternalName" and spec.get("internalTrafficPolicy") in TRAFFIC_POLICIES:
        del spec["internalTrafficPolicy"]


def _sync_cluster_ips(spec: Json, old_spec: Json) -> None:
    """Sync clusterIPs with clusterIP, for clients that only know clusterIP."""
    if spec.get("clusterIP") == old_spec.get("clusterIP"):
        if not spec.get("clusterIPs"):
            keep(spec, old_spec, "clusterIPs")
        # Differs: an update to ExternalName can store a new clusterIP without clusterIPs.
        # Kubernetes adds them on reads, and so refuses further updates of that Service. Here they
        # are added only once the type needs them.
        if spec.get("type") != "ExternalName":
            _default_cluster_ips(spec)
    elif trees.list_at(spec, "clusterIPs") == trees.list_at(old_spec, "clusterIPs"):
        # The client has changed only clusterIP, so clusterIPs follows it.
        spec.pop("clusterIPs", None)
        _default_cluster_ips(spec)


def _default_cluster_ips(spec: Json) -> None:
    if spec.get("clusterIP") and not spec.get("clusterIPs"):
        spec["clusterIPs"] = [spec["clusterIP"]]


def _default_families_or_raise(service: Json, old: Json, ctx: Context) -> None:
    """Default the IP families, in place.

    Raises Invalid: as in Kubernetes, these errors come before those of validation.
    """
    if causes := list(default_ip_families(service, old, ctx.ip_families)):
        raise errors.invalid(SERVICES, trees.name_of(service), causes)


def _keep_node_ports(new: Json, old: Json) -> None:
    """Fill in each missing node port from the old port of the same name."""
    old_node_port_by_name = {
        port.get("name"): port.get("nodePort") for port in trees.list_at(old, "spec.ports")
    }
    requested_node_ports = set(node_ports(new))
    for port in ports_without_node_port(new):
        old_node_port = old_node_port_by_name.get(port.get("name"))
        if old_node_port and old_node_port not in requested_node_ports:
            port["nodePort"] = old_node_port
