"""Validation of a container's environment variables and their sources.

Each validator yields `Causes`, which are field errors. `field` is the path of the validated value,
such as `spec.containers[0]`. A rule such as `names.env_var_name` returns error messages, which
`checks.named` turns into field errors; `checks.required_name` also rejects an empty value.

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

_ENV_FIELDS = (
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
_KNOWN_FIELDS = frozenset(_ENV_FIELDS) | {
    "metadata.annotations",
    "metadata.labels",
    "spec.restartPolicy",
    "spec.schedulerName",
    "status.phase",
}
"""All pod fields that the downward API knows; any other gives "error converting fieldPath"."""
_SUBSCRIPTED = ("metadata.annotations", "metadata.labels")
_HUGEPAGES = ("requests.hugepages-", "limits.hugepages-")
_SOURCES = ("fieldRef", "resourceFieldRef", "configMapKeyRef", "secretKeyRef", "fileKeyRef")
_NO_SOURCE = (
    "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or "
    "`fileKeyRef`"
)
_TOO_MANY = "may not have more than one field specified at a time"
_SUFFIXES = ("", "k", "M", "G", "T", "P", "E", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei")
_BYTE_DIVISORS = tuple(f"1{suffix}" for suffix in _SUFFIXES)
_BYTES_TEXT = f"only divisor's values {', '.join(_BYTE_DIVISORS)} are supported with the "
_DIVISORS: dict[str, tuple[Collection[str], str]] = {
    "cpu": (("1m", "1"), "only divisor's values 1m and 1 are supported with the cpu resource"),
    "memory": (_BYTE_DIVISORS, f"{_BYTES_TEXT}memory resource"),
    "ephemeral-storage": (_BYTE_DIVISORS, f"{_BYTES_TEXT}local ephemeral storage resource"),
    "hugepages": (_BYTE_DIVISORS, f"{_BYTES_TEXT}hugepages resource"),
}
"""For each resource, the allowed divisors and the error message for any other."""


def validate_environment(container: Json, field: str) -> Causes:
    """Validate a container's `env` and `envFrom`."""
    for index, variable in enumerate(trees.items(container, "env")):
        name = variable.get("name") or ""
        source = variable.get("valueFrom")
        name_errors = names.env_var_name(name)
        if name_errors:  # checked first, to save building the field path for a valid name
            yield from checks.required_name(f"{field}.env[{index}].name", name, names.env_var_name)
        if source is not None:
            path = f"{field}.env[{index}].valueFrom"
            yield from _validate_source(source, path)
            yield from _require_one_source(variable, source, path)
    for path, source in trees.indexed(container, "envFrom", f"{field}."):
        yield from _validate_env_from(source, path, f"{field}.envFrom")


def validate_file_volumes(container: Json, field: str, volumes: Mapping[str, Json]) -> Causes:
    """Check that each of a container's fileKeyRefs refers to an emptyDir volume."""
    for index, variable in enumerate(trees.items(container, "env")):
        source = trees.at(variable, "valueFrom.fileKeyRef") if "valueFrom" in variable else None
        if not isinstance(source, dict):
            continue
        name = source.get("volumeName") or ""
        path = f"{field}.env[{index}].valueFrom.fileKeyRef.volumeName"
        if name not in volumes:
            yield checks.not_found(path, name)
        elif volumes[name].get("emptyDir") is None:
            yield checks.invalid(path, name, "referenced volume must be of type emptyDir")


def validate_field_reference(
    reference: Json, field: str, supported: Collection[str] = _ENV_FIELDS
) -> Causes:
    """Validate a fieldRef against the supported pod fields."""
    version = reference.get("apiVersion", "v1")
    path = reference.get("fieldPath") or ""
    if not version:
        yield checks.required(f"{field}.apiVersion")
        return
    if not path:
        yield checks.required(f"{field}.fieldPath")
        return
    base, subscript = _split_subscript(path)
    problem = _conversion_problem(version, path, base, is_subscripted=subscript is not None)
    if problem:
        text = f"error converting fieldPath: {problem}"
        yield checks.invalid(f"{field}.fieldPath", path, text)
    elif subscript is not None:
        key = subscript.lower() if base == "metadata.annotations" else subscript
        yield from checks.named(field, key, names.qualified_name)
    else:
        if path == "spec.host":  # an old alias
            path = "spec.nodeName"
        if path not in supported:
            yield checks.not_supported(f"{field}.fieldPath", path, sorted(supported))


def validate_resource_reference(reference: Json, field: str, *, is_file: bool = False) -> Causes:
    """Validate a resourceFieldRef of an env variable or of a downward API file."""
    resource = reference.get("resource") or ""
    if is_file and not reference.get("containerName"):
        yield checks.required(f"{field}.containerName")
    elif not resource:
        yield checks.required(f"{field}.resource")
    elif resource not in RESOURCES and not resource.startswith(_HUGEPAGES):
        yield checks.not_supported(f"{field}.resource", resource, RESOURCES)
    divisor = str(reference.get("divisor") or "0")
    _, _, resource_name = resource.partition(".")
    if resource.startswith(_HUGEPAGES):
        resource_name = "hugepages"
    # A divisor of zero counts as unset.
    if resource_name in _DIVISORS and quantity.parse(divisor):
        allowed, text = _DIVISORS[resource_name]
        if quantity.canonical(divisor) not in allowed:
            yield checks.invalid(f"{field}.divisor", resource, text)


def _split_subscript(path: str) -> tuple[str, str | None]:
    """Split `metadata.labels['a']` into field and key; the key is None without a subscript."""
    base, opened, subscript = path.removesuffix("']").partition("['")
    if path.endswith("']") and opened and base:
        return base, subscript
    return path, None


def _conversion_problem(version: str, path: str, base: str, *, is_subscripted: bool) -> str:
    """Return why the downward API does not know a field path, or "" if it does.

    Kubernetes: `ConvertDownwardAPIFieldLabel`.
    """
    if version != "v1":
        return f"unsupported pod version: {version}"
    if is_subscripted:
        is_supported = base in _SUBSCRIPTED
        return "" if is_supported else f"field label does not support subscript: {path}"
    is_supported = path in _KNOWN_FIELDS or path == "spec.host"
    return "" if is_supported else f"field label not supported: {path}"


def _validate_source(source: Json, field: str) -> Causes:
    if (source_ref := source.get("fieldRef")) is not None:
        yield from validate_field_reference(source_ref, f"{field}.fieldRef")
    if (source_ref := source.get("resourceFieldRef")) is not None:
        yield from validate_resource_reference(source_ref, f"{field}.resourceFieldRef")
    for kind in ("configMapKeyRef", "secretKeyRef"):
        if (source_ref := source.get(kind)) is not None:
            name = source_ref.get("name") or ""
            yield from checks.named(f"{field}.{kind}.name", name, names.dns1123_subdomain)
            yield from checks.required_name(
                f"{field}.{kind}.key", source_ref.get("key"), names.config_key
            )
    if (source_ref := source.get("fileKeyRef")) is not None:
        yield from _validate_file_key_ref(source_ref, f"{field}.fileKeyRef")


def _validate_file_key_ref(source: Json, field: str) -> Causes:
    yield from checks.required_name(f"{field}.key", source.get("key"), names.env_var_name)
    volume_name = source.get("volumeName")
    yield from checks.required_name(f"{field}.volumeName", volume_name, names.dns1123_label)
    path = source.get("path") or ""
    if not path:
        yield checks.required(f"{field}.path")
    else:
        yield from checks.no_backsteps(f"{field}.path", path)


def _require_one_source(variable: Json, source: Json, field: str) -> Causes:
    source_count = sum(source.get(kind) is not None for kind in _SOURCES)
    if not source_count:
        yield checks.invalid(field, "", _NO_SOURCE)
    elif variable.get("value"):
        yield checks.invalid(field, "", "may not be specified when `value` is not empty")
    elif source_count > 1:
        yield checks.invalid(field, "", _TOO_MANY)


def _validate_env_from(source: Json, item_field: str, list_field: str) -> Causes:
    if source.get("prefix"):
        yield from checks.named(f"{item_field}.prefix", source["prefix"], names.env_var_name)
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
            for message in names.dns1123_subdomain(_mask_trailing_hyphen(name)):
                yield checks.invalid(f"{item_field}.{kind}.name", name, message)
    if not source_count:
        yield checks.invalid(list_field, "", "must specify one of: `configMapRef` or `secretRef`")
    elif source_count > 1:
        yield checks.invalid(list_field, "", _TOO_MANY)


def _mask_trailing_hyphen(name: str) -> str:
    """Mask a trailing hyphen, which is valid in a name prefix.

    Kubernetes: `maskTrailingDash`, which also replaces the last two characters by one.
    """
    return f"{name[:-2]}a" if len(name) > 1 and name.endswith("-") else name
