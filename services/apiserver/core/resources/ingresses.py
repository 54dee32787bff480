"""The defaults, validation and `kubectl get` columns of Ingress and IngressClass.

Source: Kubernetes pkg/registry/networking, pkg/apis/networking/validation.
"""

from collections.abc import Mapping
from typing import Any, Final

from pybernetes.machinery import names, well_known
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..columns import Column
from ..resource import Strategy
from ..rules import checks, ips
from ..rules.checks import Causes

CONTROLLER_BYTES_MAX: Final = 250

_PATH_TYPES: Final = ("Exact", "ImplementationSpecific", "Prefix")
_INVALID_PATH_SEQUENCES: Final = ("//", "/./", "/../", "%2f", "%2F")
_INVALID_PATH_SUFFIXES: Final = ("/..", "/.")


def _hosts_cell(ingress: Json) -> str:
    hosts = [rule["host"] for rule in trees.list_at(ingress, "spec.rules") if rule.get("host")]
    return cols.first_few(hosts, default="*")


def _addresses_cell(ingress: Json) -> str:
    entries = trees.list_at(ingress, "status.loadBalancer.ingress")
    addresses = {entry.get("ip") or entry.get("hostname") or "" for entry in entries}
    return ",".join(sorted(addresses - {""}))


class Ingresses(Strategy):
    """networking.k8s.io/v1 Ingress."""

    skips_schema_validation = True
    has_status = True
    has_generation = True
    columns = (
        cols.NAME,
        cols.at("Class", "spec.ingressClassName", cols.NONE),
        cols.computed("Hosts", _hosts_cell, "Hosts that the rules match."),
        cols.computed("Address", _addresses_cell, "Addresses of the load balancer."),
        cols.computed(
            "Ports",
            lambda obj: "80, 443" if trees.list_at(obj, "spec.tls") else "80",
            "Ports that the Ingress serves.",
        ),
        cols.AGE,
    )

    def validate_create(self, obj: Json) -> Causes:
        """Require the legacy class annotation to match ingressClassName if both are set."""
        annotation = trees.annotations_of(obj).get(well_known.INGRESS_CLASS)
        class_name = trees.at(obj, "spec.ingressClassName")
        if annotation is not None and class_name is not None and annotation != class_name:
            yield checks.invalid(
                f"annotations.{well_known.INGRESS_CLASS}",
                annotation,
                "must match `ingressClassName` when both are specified",
            )

    def validate(self, obj: Json) -> Causes:
        """Validate the rules, backends, TLS settings and class name."""
        spec = trees.dict_at(obj, "spec")
        if not spec.get("rules") and spec.get("defaultBackend") is None:
            detail = "either `defaultBackend` or `rules` must be specified"
            yield checks.invalid("spec", spec.get("rules"), detail)
        if spec.get("defaultBackend") is not None:
            yield from _validate_backend("spec.defaultBackend", spec["defaultBackend"])
        for rule_field, rule in trees.indexed(spec, "rules", base="spec."):
            if host := rule.get("host"):
                yield from ips.not_an_address(f"{rule_field}.host", host)
                yield from _validate_host(f"{rule_field}.host", host)
            if rule.get("http") is not None and not trees.list_at(rule, "http.paths"):
                yield checks.required(f"{rule_field}.http.paths")
            for http_path_field, http_path in trees.indexed(
                rule, "http.paths", base=f"{rule_field}."
            ):
                yield from _validate_http_path(http_path_field, http_path)
        for tls_field, tls in trees.indexed(spec, "tls", base="spec."):
            for host_field, host in trees.indexed(tls, "hosts", base=f"{tls_field}."):
                yield from _validate_host(host_field, host)
            if secret := tls.get("secretName"):
                yield from checks.named(
                    f"{tls_field}.secretName", secret, names.dns1123_subdomain_errors
                )
        if spec.get("ingressClassName") is not None:
            name = spec["ingressClassName"]
            yield from checks.named("spec.ingressClassName", name, names.dns1123_subdomain_errors)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Validate the IPs and hostnames in status.loadBalancer."""
        if subresource != "status":
            return
        old_ips = {entry.get("ip") for entry in trees.list_at(old, "status.loadBalancer.ingress")}
        for entry_field, entry in trees.indexed(new, "status.loadBalancer.ingress"):
            ip = entry.get("ip")
            hostname = entry.get("hostname")
            if ip and ip not in old_ips:
                yield from ips.address(f"{entry_field}.ip", ip)
            if hostname:
                yield from checks.named(
                    f"{entry_field}.hostname", hostname, names.dns1123_subdomain_errors
                )
                yield from ips.not_an_address(f"{entry_field}.hostname", hostname)


def _validate_host(field: str, host: str) -> Causes:
    is_wildcard = "*" in host
    name_rule = (
        names.wildcard_dns1123_subdomain_errors if is_wildcard else names.dns1123_subdomain_errors
    )
    yield from checks.named(field, host, name_rule)


def _validate_http_path(field: str, http_path: Json) -> Causes:
    path_type = http_path.get("pathType")
    url_path = http_path.get("path") or ""
    if path_type is None:
        yield checks.required(f"{field}.pathType", "pathType must be specified")
        return
    is_allowed_empty_path = not url_path and path_type == "ImplementationSpecific"
    if path_type not in _PATH_TYPES:
        yield checks.not_supported(f"{field}.pathType", path_type, _PATH_TYPES)
    elif not url_path.startswith("/") and not is_allowed_empty_path:
        yield checks.invalid(f"{field}.path", url_path, "must be an absolute path")
    if path_type in ("Exact", "Prefix"):
        for sequence in _INVALID_PATH_SEQUENCES:
            if sequence in url_path:
                yield checks.invalid(f"{field}.path", url_path, f"must not contain '{sequence}'")
        for suffix in _INVALID_PATH_SUFFIXES:
            if url_path.endswith(suffix):
                yield checks.invalid(f"{field}.path", url_path, f"cannot end with '{suffix}'")
    yield from _validate_backend(f"{field}.backend", trees.dict_at(http_path, "backend"))


def _validate_backend(field: str, backend: Json) -> Causes:
    service = backend.get("service")
    resource = backend.get("resource")
    if service is not None and resource is not None:
        yield checks.invalid(field, "", "cannot set both resource and service backends")
    elif resource is not None:
        yield from _validate_object_reference(f"{field}.resource", resource)
    elif service is not None:
        yield from _validate_service_backend(field, service)
    else:
        yield checks.invalid(field, "", "resource or service backend is required")


def _validate_service_backend(field: str, service: Json) -> Causes:
    yield from checks.required_name(
        f"{field}.service.name", service.get("name"), names.dns1123_label_errors
    )
    port_name = trees.text_at(service, "port.name")
    port_number = trees.int_at(service, "port.number")
    if port_name and port_number:
        yield checks.invalid(field, "", "cannot set both port name & port number")
    elif port_name:
        yield from checks.named(f"{field}.service.port.name", port_name, names.port_name_errors)
    elif port_number:
        yield from checks.port(f"{field}.service.port.number", port_number)
    else:
        yield checks.required(field, "port name or number is required")


def _validate_object_reference(field: str, reference: Mapping[str, Any]) -> Causes:
    group = reference.get("apiGroup")
    if group is not None:
        yield from checks.named(f"{field}.apiGroup", group, names.dns1123_subdomain_errors)
    for key in ("kind", "name"):
        yield from checks.required_name(
            f"{field}.{key}", reference.get(key), names.path_segment_errors
        )


def _parameters_cell(ingress_class: Json) -> str:
    parameters = trees.at(ingress_class, "spec.parameters")
    if parameters is None:
        return cols.NONE
    group = f".{parameters['apiGroup']}" if parameters.get("apiGroup") else ""
    return f"{parameters.get('kind', '')}{group}/{parameters.get('name', '')}"


class IngressClasses(Strategy):
    """networking.k8s.io/v1 IngressClass."""

    skips_schema_validation = True
    update_errors_first = True
    has_generation = True
    columns = (
        Column(
            "Name",
            lambda obj, now: _class_name_cell(obj),
            format="name",
            description="Name, and whether this is the default IngressClass.",
        ),
        cols.at("Controller", "spec.controller"),
        cols.computed("Parameters", _parameters_cell, "The object that holds the parameters."),
        cols.AGE,
    )

    def default(self, obj: Json) -> None:
        """Default the parameters' scope to Cluster."""
        parameters = trees.at(obj, "spec.parameters")
        if isinstance(parameters, dict):
            parameters.setdefault("scope", "Cluster")

    def validate(self, obj: Json) -> Causes:
        """Validate the domain-prefixed controller name and the parameters reference."""
        controller = trees.text_at(obj, "spec.controller")
        yield from checks.at_most_bytes("spec.controller", controller, CONTROLLER_BYTES_MAX)
        yield from checks.domain_path("spec.controller", controller)
        parameters = trees.at(obj, "spec.parameters")
        if parameters is None:
            return
        yield from _validate_object_reference("spec.parameters", parameters)
        field = "spec.parameters.namespace"
        namespace = parameters.get("namespace")
        match parameters.get("scope"):
            case "Cluster":
                if namespace is not None:
                    yield checks.forbidden(field, "`parameters.scope` is set to 'Cluster'")
            case "Namespace":
                if namespace is None:
                    yield checks.required(field, "`parameters.scope` is set to 'Namespace'")
                else:
                    yield from checks.named(field, namespace, names.dns1123_label_errors)
            case other:
                supported = ("Cluster", "Namespace")
                yield checks.not_supported("spec.parameters.scope", other or "", supported)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The controller is immutable."""
        yield from checks.immutable(
            "spec.controller", trees.at(new, "spec.controller"), trees.at(old, "spec.controller")
        )


def _class_name_cell(ingress_class: Json) -> str:
    name = trees.name_of(ingress_class)
    is_default = trees.annotations_of(ingress_class).get(well_known.DEFAULT_INGRESS_CLASS) == "true"
    return f"{name} (default)" if is_default else name
