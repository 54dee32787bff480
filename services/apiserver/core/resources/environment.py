"""Validation of a container's environment variables and their sources.

Source: Kubernetes pkg/apis/core/validation/validation.go (ValidateEnv, ValidateEnvFrom) and
pkg/apis/core/pods/helpers.go (ConvertDownwardAPIFieldLabel).
"""

from collections.abc import Collection, Mapping

from pybernetes.machinery import names, quantity
from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks
from ..rules.checks import Causes

RESOURCES = (
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
)
"""The container resources that the downward API can expose, apart from hugepages."""

_POD_FIELDS_FOR_ENV = (
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
)
"""The pod fields that a variable's fieldRef can name."""
_KNOWN_POD_FIELDS = frozenset(_POD_FIELDS_FOR_ENV) | {
    "metadata.annotations",
    "metadata.labels",
    "spec.restartPolicy",
    "spec.schedulerName",
    "status.phase",
}
"""All pod fields that the downward API knows; any other gives "error converting fieldPath"."""
_SUBSCRIPTABLE_POD_FIELDS = ("metadata.annotations", "metadata.labels")
_HUGEPAGES_PREFIXES = ("requests.hugepages-", "limits.hugepages-")
_VALUE_FROM_KEYS = ("fieldRef", "resourceFieldRef", "configMapKeyRef", "secretKeyRef", "fileKeyRef")
_NO_SOURCE_DETAIL = (
    "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or "
    "`fileKeyRef`"
)
_SEVERAL_SOURCES_DETAIL = "may not have more than one field specified at a time"
_BYTE_SUFFIXES = ("", "k", "M", "G", "T", "P", "E", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei")
_BYTE_DIVISORS = tuple(f"1{suffix}" for suffix in _BYTE_SUFFIXES)
_BYTE_DIVISORS_DETAIL = f"only divisor's values {', '.join(_BYTE_DIVISORS)} are supported with the "
_DIVISOR_RULES: dict[str, tuple[Collection[str], str]] = {
    "cpu": (("1m", "1"), "only divisor's values 1m and 1 are supported with the cpu resource"),
    "memory": (_BYTE_DIVISORS, f"{_BYTE_DIVISORS_DETAIL}memory resource"),
    "ephemeral-storage": (
        _BYTE_DIVISORS,
        f"{_BYTE_DIVISORS_DETAIL}local ephemeral storage resource",
    ),
    "hugepages": (_BYTE_DIVISORS, f"{_BYTE_DIVISORS_DETAIL}hugepages resource"),
}
"""For each resource, the allowed divisors and the error message for any other."""


def validate_environment(container: Json, field: str) -> Causes:
    """Validate a container's `env` and `envFrom`."""
    for index, variable in enumerate(trees.list_at(container, "env")):
        name = variable.get("name") or ""
        source = variable.get("valueFrom")
        name_errors = names.env_var_name_errors(name)
        if name_errors:  # checked first, to save building the field path for a valid name
            yield from checks.required_name(
                f"{field}.env[{index}].name", name, names.env_var_name_errors
            )
        if source is not None:
            value_from_field = f"{field}.env[{index}].valueFrom"
            yield from _validate_value_from(source, value_from_field)
            yield from _require_one_source(variable, source, value_from_field)
    for source_field, source in trees.indexed(container, "envFrom", base=f"{field}."):
        yield from _validate_env_from(
            source, item_field=source_field, list_field=f"{field}.envFrom"
        )


def validate_file_volumes(container: Json, field: str, volumes: Mapping[str, Json]) -> Causes:
    """Check that each of a container's fileKeyRefs refers to an emptyDir volume."""
    for index, variable in enumerate(trees.list_at(container, "env")):
        file_key_ref = (
            trees.at(variable, "valueFrom.fileKeyRef") if "valueFrom" in variable else None
        )
        if not isinstance(file_key_ref, dict):
            continue
        volume_name = file_key_ref.get("volumeName") or ""
        volume_name_field = f"{field}.env[{index}].valueFrom.fileKeyRef.volumeName"
        if volume_name not in volumes:
            yield checks.not_found(volume_name_field, volume_name)
        elif volumes[volume_name].get("emptyDir") is None:
            yield checks.invalid(
                volume_name_field, volume_name, "referenced volume must be of type emptyDir"
            )


def validate_field_reference(
    reference: Json, field: str, supported: Collection[str] = _POD_FIELDS_FOR_ENV
) -> Causes:
    """Validate a fieldRef against the supported pod fields."""
    api_version = reference.get("apiVersion", "v1")
    pod_field = reference.get("fieldPath") or ""
    if not api_version:
        yield checks.required(f"{field}.apiVersion")
        return
    if not pod_field:
        yield checks.required(f"{field}.fieldPath")
        return
    map_name, subscript = _split_subscript(pod_field)
    problem = _conversion_problem(
        api_version, pod_field, map_name, is_subscripted=subscript is not None
    )
    if problem:
        detail = f"error converting fieldPath: {problem}"
        yield checks.invalid(f"{field}.fieldPath", pod_field, detail)
    elif subscript is not None:
        key = subscript.lower() if map_name == "metadata.annotations" else subscript
        yield from checks.named(field, key, names.qualified_name_errors)
    else:
        if pod_field == "spec.host":  # an old alias
            pod_field = "spec.nodeName"
        if pod_field not in supported:
            yield checks.not_supported(f"{field}.fieldPath", pod_field, sorted(supported))


def validate_resource_reference(reference: Json, field: str, *, is_file: bool = False) -> Causes:
    """Validate a resourceFieldRef of an env variable or of a downward API file."""
    resource = reference.get("resource") or ""
    if is_file and not reference.get("containerName"):
        yield checks.required(f"{field}.containerName")
    elif not resource:
        yield checks.required(f"{field}.resource")
    elif resource not in RESOURCES and not resource.startswith(_HUGEPAGES_PREFIXES):
        yield checks.not_supported(f"{field}.resource", resource, RESOURCES)
    divisor = str(reference.get("divisor") or "0")
    _, _, resource_name = resource.partition(".")
    if resource.startswith(_HUGEPAGES_PREFIXES):
        resource_name = "hugepages"
    # A divisor of zero counts as unset.
    if resource_name in _DIVISOR_RULES and quantity.parse(divisor) != 0:
        allowed_divisors, detail = _DIVISOR_RULES[resource_name]
        if quantity.canonical(divisor) not in allowed_divisors:
            yield checks.invalid(f"{field}.divisor", resource, detail)


def _split_subscript(pod_field: str) -> tuple[str, str | None]:
    """Split `metadata.labels['a']` into name and subscript. A missing subscript is None."""
    map_name, opening_bracket, subscript = pod_field.removesuffix("']").partition("['")
    if pod_field.endswith("']") and opening_bracket and map_name:
        return map_name, subscript
    return pod_field, None


def _conversion_problem(
    api_version: str, pod_field: str, map_name: str, *, is_subscripted: bool
) -> str:
    """Return why the downward API does not know a field path, or "" if it does.

    Kubernetes: `ConvertDownwardAPIFieldLabel`.
    """
    if api_version != "v1":
        return f"unsupported pod version: {api_version}"
    if is_subscripted:
        is_supported = map_name in _SUBSCRIPTABLE_POD_FIELDS
        return "" if is_supported else f"field label does not support subscript: {pod_field}"
    is_supported = pod_field in _KNOWN_POD_FIELDS or pod_field == "spec.host"
    return "" if is_supported else f"field label not supported: {pod_field}"


def _validate_value_from(value_from: Json, field: str) -> Causes:
    if (source_ref := value_from.get("fieldRef")) is not None:
        yield from validate_field_reference(source_ref, f"{field}.fieldRef")
    if (source_ref := value_from.get("resourceFieldRef")) is not None:
        yield from validate_resource_reference(source_ref, f"{field}.resourceFieldRef")
    for kind in ("configMapKeyRef", "secretKeyRef"):
        if (source_ref := value_from.get(kind)) is not None:
            name = source_ref.get("name") or ""
            yield from checks.named(f"{field}.{kind}.name", name, names.dns1123_subdomain_errors)
            yield from checks.required_name(
                f"{field}.{kind}.key", source_ref.get("key"), names.config_key_errors
            )
    if (source_ref := value_from.get("fileKeyRef")) is not None:
        yield from _validate_file_key_ref(source_ref, f"{field}.fileKeyRef")


def _validate_file_key_ref(file_key_ref: Json, field: str) -> Causes:
    yield from checks.required_name(
        f"{field}.key", file_key_ref.get("key"), names.env_var_name_errors
    )
    volume_name = file_key_ref.get("volumeName")
    yield from checks.required_name(f"{field}.volumeName", volume_name, names.dns1123_label_errors)
    file_path = file_key_ref.get("path") or ""
    if not file_path:
        yield checks.required(f"{field}.path")
    else:
        yield from checks.no_backsteps(f"{field}.path", file_path)


def _require_one_source(variable: Json, value_from: Json, field: str) -> Causes:
    source_count = sum(value_from.get(kind) is not None for kind in _VALUE_FROM_KEYS)
    if not source_count:
        yield checks.invalid(field, "", _NO_SOURCE_DETAIL)
    elif variable.get("value"):
        yield checks.invalid(field, "", "may not be specified when `value` is not empty")
    elif source_count > 1:
        yield checks.invalid(field, "", _SEVERAL_SOURCES_DETAIL)


def _validate_env_from(source: Json, item_field: str, list_field: str) -> Causes:
    if source.get("prefix"):
        yield from checks.named(f"{item_field}.prefix", source["prefix"], names.env_var_name_errors)
    source_count = 0
    for kind in ("configMapRef", "secretRef"):
        if (source_ref := source.get(kind)) is None:
            continue
        source_count += 1
        name = source_ref.get("name") or ""
        if not name:
            yield checks.required(f"{item_field}.{kind}.name")
        else:
            # As in Kubernetes, the name is validated as a prefix, so it may end with a hyphen.
            for message in names.dns1123_subdomain_errors(_mask_trailing_hyphen(name)):
                yield checks.invalid(f"{item_field}.{kind}.name", name, message)
    if not source_count:
        yield checks.invalid(list_field, "", "must specify one of: `configMapRef` or `secretRef`")
    elif source_count > 1:
        yield checks.invalid(list_field, "", _SEVERAL_SOURCES_DETAIL)


def _mask_trailing_hyphen(name: str) -> str:
    """Mask a trailing hyphen, which is valid in a name prefix.

    Kubernetes: `maskTrailingDash`, which also replaces the last two characters by one.
    """
    return f"{name[:-2]}a" if len(name) > 1 and name.endswith("-") else name
