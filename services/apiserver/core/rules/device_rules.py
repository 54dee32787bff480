"""Validation of device requests, names and taints in Dynamic Resource Allocation (DRA).

Source: Kubernetes pkg/apis/resource/validation.
"""

import re
from collections.abc import Callable, Mapping
from typing import Any, Final

from pybernetes.machinery import names
from pybernetes.machinery.resource import Json
from pybernetes.schema.opaque import text_of

from .. import trees
from . import checks
from .checks import Causes

REQUESTS_MAX: Final = 32
"""Maximum number of requests per ResourceClaim; also of constraints, configs and selectors."""
ALTERNATIVES_MAX: Final = 8
EXPRESSION_BYTES_MAX: Final = 10 * 1024
ID_BYTES_MAX: Final = 32
OPAQUE_BYTES_MAX: Final = 10 << 10
CONDITIONS_MAX: Final = 4

_UUID: Final = r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"
_MODES: Final = ("All", "ExactCount")
_EFFECTS: Final = ("NoExecute", "NoSchedule", "None")
_UNKNOWN_REQUEST: Final = (
    "must be the name of a request in the claim or the name of a request and a subrequest "
    "separated by '/'"
)

RequestNames = Mapping[str, set[str]]
"""The request names of a ResourceClaim, each with its subrequest names."""


def validate_claim_spec(path: str, spec: Json) -> Causes:
    """Validate the spec of a ResourceClaim or ResourceClaimTemplate."""
    devices = trees.dict_at(spec, "devices")
    requests = trees.list_at(devices, "requests")
    request_names = names_of(requests)
    yield from validate_list(f"{path}.devices.requests", requests, _validate_request, key="name")
    constraints = trees.list_at(devices, "constraints")
    yield from validate_list(
        f"{path}.devices.constraints",
        constraints,
        lambda item_path, constraint: _validate_constraint(item_path, constraint, request_names),
    )
    yield from validate_configurations(
        f"{path}.devices.config", trees.list_at(devices, "config"), request_names
    )


def names_of(requests: list[Any]) -> RequestNames:
    """Return the names of the requests and their subrequests."""
    return {
        request.get("name") or "": {
            subrequest.get("name") or "" for subrequest in trees.list_at(request, "firstAvailable")
        }
        for request in requests
    }


def validate_list(
    field: str,
    items: list[Any],
    validate_item: Callable[[str, Any], Causes],
    *,
    key: str = "",
    items_max: int = REQUESTS_MAX,
) -> Causes:
    """Validate a list's length and each item, and require unique values of `key`."""
    if len(items) > items_max:
        yield checks.too_many(field, len(items), items_max)
        return
    for index, item in enumerate(items):
        yield from validate_item(f"{field}[{index}]", item)
    if not key:
        return
    seen: set[str] = set()
    for index, item in enumerate(items):
        name = item.get(key) or ""
        if name in seen:
            yield checks.duplicate(f"{field}[{index}]", name)
        seen.add(name)


def validate_selectors(field: str, items: list[Any]) -> Causes:
    """Validate CEL device selectors: their length, compilation and cost."""

    def validate_selector(item_path: str, selector: Json) -> Causes:
        if selector.get("cel") is None:
            yield checks.required(f"{item_path}.cel")
            return
        expression_field = f"{item_path}.cel.expression"
        expression = trees.text_at(selector, "cel.expression")
        if len(expression.encode()) > EXPRESSION_BYTES_MAX:
            yield checks.too_long(expression_field, EXPRESSION_BYTES_MAX)
            return
        from pybernetes.cel import device_selectors  # lazy: CEL is slow to import

        match device_selectors.fault(expression):
            case "":  # the expression is valid
                return
            case device_selectors.TOO_EXPENSIVE as detail:
                yield checks.forbidden(expression_field, detail)
            case detail:
                yield checks.invalid(expression_field, expression, detail)

    yield from validate_list(field, items, validate_selector)


def validate_configurations(
    field: str,
    items: list[Any],
    request_names: RequestNames | None = None,
    items_max: int = REQUESTS_MAX,
) -> Causes:
    """Validate opaque driver configurations and, in a ResourceClaim, their request references."""

    def validate_config(item_path: str, config: Json) -> Causes:
        yield from _validate_request_names(item_path, config, request_names or {})
        opaque = config.get("opaque")
        if opaque is None:
            yield checks.required(f"{item_path}.opaque")
            return
        yield from checks.driver(f"{item_path}.opaque.driver", opaque.get("driver") or "")
        parameters = opaque.get("parameters")
        if parameters is None:
            yield checks.required(f"{item_path}.opaque.parameters")
        else:
            yield from validate_opaque_json(f"{item_path}.opaque.parameters", parameters)

    yield from validate_list(field, items, validate_config, items_max=items_max)


def validate_opaque_json(field: str, value: Any) -> Causes:
    """Validate a driver's parameters or status data. Kubernetes: `validateRawExtension`."""
    if len(text_of(value)) > OPAQUE_BYTES_MAX:
        yield checks.too_long(field, OPAQUE_BYTES_MAX)
    elif not isinstance(value, dict):
        yield checks.invalid(field, "<value omitted>", "must be a valid JSON object")


def validate_pool_name(field: str, name: str) -> Causes:
    """Validate a pool name: DNS subdomains separated by slashes."""
    if not name:
        yield checks.required(field)
        return
    yield from checks.at_most_bytes(field, name, names.DNS1123_SUBDOMAIN_LENGTH_MAX)
    for part in name.split("/"):
        yield from checks.named(field, part, names.dns1123_subdomain_errors)


def validate_attribute_name(field: str, name: str, *, needs_domain: bool = False) -> Causes:
    """Validate an attribute name: a C identifier with an optional domain prefix."""
    domain, slash, identifier = name.rpartition("/")
    if slash and not domain:
        yield checks.invalid(field, "", "the domain must not be empty")
    elif slash:
        yield from checks.driver(field, domain)
    if slash and not identifier:
        yield checks.invalid(field, "", "the name must not be empty")
    else:
        yield from checks.at_most_bytes(field, identifier, ID_BYTES_MAX)
        yield from checks.named(field, identifier, names.c_identifier_errors)
    if needs_domain and not slash:
        detail = "a fully qualified name must be a domain and a name separated by a slash"
        yield checks.invalid(field, name, detail)


def validate_taint(path: str, taint_spec: Json) -> Causes:
    """Validate a device taint's key, value and effect."""
    yield from checks.named(f"{path}.key", taint_spec.get("key"), names.qualified_name_errors)
    yield from checks.named(f"{path}.value", taint_spec.get("value"), names.label_value_errors)
    yield from checks.required_one_of(f"{path}.effect", taint_spec.get("effect"), _EFFECTS)


def validate_binding_conditions(path: str, device: Json) -> Causes:
    """Validate bindingConditions and bindingFailureConditions."""
    conditions = trees.list_at(device, "bindingConditions")
    failures = trees.list_at(device, "bindingFailureConditions")
    for key, items in (("bindingConditions", conditions), ("bindingFailureConditions", failures)):
        if len(items) > CONDITIONS_MAX:
            yield checks.too_many(f"{path}.{key}", len(items), CONDITIONS_MAX)
        for index, name in enumerate(items):
            yield from checks.named(f"{path}.{key}[{index}]", name, names.qualified_name_errors)
        yield from checks.unique(f"{path}.{key}", items)
    for index, name in enumerate(failures):
        if name in conditions:
            detail = "bindingFailureConditions must not overlap with bindingConditions"
            yield checks.invalid(f"{path}.bindingFailureConditions[{index}]", name, detail)
    if failures and not conditions:
        detail = "bindingConditions are required to use bindingFailureConditions"
        yield checks.invalid(f"{path}.bindingConditions", None, detail)
    if conditions and not failures:
        detail = "bindingFailureConditions are required to use bindingConditions"
        yield checks.invalid(f"{path}.bindingFailureConditions", None, detail)


def validate_allocation_result(
    path: str, allocation_result: Json, request_names: RequestNames
) -> Causes:
    """Validate a device allocation result."""
    yield from _validate_request_name(
        f"{path}.request", allocation_result.get("request") or "", request_names
    )
    yield from validate_device_identity(path, allocation_result)
    yield from validate_binding_conditions(path, allocation_result)


def validate_device_identity(path: str, device: Json) -> Causes:
    """Validate the fields that identify an allocated device."""
    yield from checks.driver(f"{path}.driver", device.get("driver") or "")
    yield from validate_pool_name(f"{path}.pool", device.get("pool") or "")
    yield from checks.named(
        f"{path}.device", device.get("device") or "", names.dns1123_label_errors
    )
    if (share_id := device.get("shareID")) is not None and not re.fullmatch(_UUID, share_id):
        detail = "uid must be in RFC 4122 normalized form"
        yield checks.invalid(f"{path}.shareID", share_id, detail)


def _validate_request(path: str, request: Json) -> Causes:
    yield from checks.named(f"{path}.name", request.get("name"), names.dns1123_label_errors)
    exactly = request.get("exactly")
    subrequests = trees.list_at(request, "firstAvailable")
    detail = "exactly one of `exactly` or `firstAvailable` is required"
    if exactly is None and not subrequests:
        yield checks.required(path, detail)
    elif exactly is not None and subrequests:
        yield checks.invalid(path, None, f"{detail}, but multiple fields are set")
    elif exactly is not None:
        yield from _validate_request_fields(f"{path}.exactly", exactly)
    else:
        field = f"{path}.firstAvailable"
        yield from validate_list(
            field, subrequests, _validate_subrequest, key="name", items_max=ALTERNATIVES_MAX
        )


def _validate_subrequest(path: str, request: Json) -> Causes:
    yield from checks.named(f"{path}.name", request.get("name"), names.dns1123_label_errors)
    yield from _validate_request_fields(path, request)


def _validate_request_fields(path: str, request: Json) -> Causes:
    """Validate the fields that an exact request and a subrequest have in common."""
    name = request.get("deviceClassName")
    yield from checks.required_name(f"{path}.deviceClassName", name, names.dns1123_subdomain_errors)
    yield from validate_selectors(f"{path}.selectors", trees.list_at(request, "selectors"))
    mode = request.get("allocationMode")
    count = request.get("count") or 0
    if mode == "All" and count:
        detail = f"must not be specified when allocationMode is '{mode}'"
        yield checks.invalid(f"{path}.count", count, detail)
    elif mode == "ExactCount" and count <= 0:
        yield checks.invalid(f"{path}.count", count, "must be greater than zero")
    elif mode not in _MODES:
        yield checks.not_supported(f"{path}.allocationMode", mode or "", _MODES)
    for item_path, toleration in trees.indexed(request, "tolerations", f"{path}."):
        yield from _validate_toleration(item_path, toleration)


def _validate_toleration(path: str, toleration: Json) -> Causes:
    operator = toleration.get("operator")
    value = toleration.get("value") or ""
    if toleration.get("key"):
        yield from checks.named(f"{path}.key", toleration["key"], names.qualified_name_errors)
    yield from checks.required_one_of(f"{path}.operator", operator, ("Equal", "Exists"))
    if operator == "Exists" and value:
        yield checks.invalid(f"{path}.value", value, "must be empty for operator `Exists`")
    elif operator == "Equal":
        yield from checks.named(f"{path}.value", value, names.label_value_errors)
    yield from checks.one_of(f"{path}.effect", toleration.get("effect"), _EFFECTS)


def _validate_request_names(path: str, part: Json, request_names: RequestNames) -> Causes:
    """Validate the `requests` that a constraint or a configuration applies to."""
    items = trees.list_at(part, "requests")
    for index, name in enumerate(items):
        yield from _validate_request_name(f"{path}.requests[{index}]", name, request_names)
    yield from checks.unique(f"{path}.requests", items)


def _validate_constraint(path: str, constraint: Json, request_names: RequestNames) -> Causes:
    yield from _validate_request_names(path, constraint, request_names)
    for key in ("matchAttribute", "distinctAttribute"):
        if constraint.get(key) is not None:
            yield from validate_attribute_name(f"{path}.{key}", constraint[key], needs_domain=True)
            return
    # Neither field is set here, although the message speaks of multiple fields.
    yield checks.required(
        path,
        'exactly one of "matchAttribute" or "distinctAttribute" is required, but multiple fields '
        "are set",
    )


def _validate_request_name(field: str, name: str, request_names: RequestNames) -> Causes:
    """Require `name` to be a `request` or `request/subrequest` of the ResourceClaim."""
    request, _, subrequest = name.partition("/")
    if name.count("/") > 1:
        yield checks.invalid(field, name, _UNKNOWN_REQUEST)
        return
    for part in name.split("/"):
        yield from checks.named(field, part, names.dns1123_label_errors)
    if request not in request_names or (subrequest and subrequest not in request_names[request]):
        yield checks.invalid(field, name, _UNKNOWN_REQUEST)
