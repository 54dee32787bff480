"""Validates one version of a CRD: its schema, scale, columns, selectable fields and deprecation.

Kubernetes validates a CRD in its internal form, in which the fields that are equal in all versions
are *hoisted* into `spec`. So `validate_version_fields` runs on each version's own fields, and once
on the hoisted ones.

Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg/apis.
"""

from typing import Any, Final

from pybernetes.machinery.resource import Json

from .. import trees
from ..custom import schema_rules
from ..rules import checks
from ..rules.checks import Causes

SELECTABLE_FIELDS_MAX: Final = 8
WARNING_LENGTH_MAX: Final = 256

_HOISTABLE_FIELDS: Final = (
    "schema",
    "subresources",
    "additionalPrinterColumns",
    "selectableFields",
)
"""The fields of a version that are hoisted if all versions have the same value."""
_COLUMN_TYPES: Final = ("boolean", "date", "integer", "number", "string")
_COLUMN_FORMATS: Final = (
    "byte",
    "date",
    "date-time",
    "double",
    "float",
    "int32",
    "int64",
    "password",
)
_SELECTABLE_TYPES: Final = ("string", "boolean", "integer")


def hoisted_fields(versions: list[Any]) -> Json:
    """Return the per-version fields that are equal in all versions."""
    first = versions[0] if versions else {}
    return {
        key: first[key]
        for key in _HOISTABLE_FIELDS
        if first.get(key) and all(version.get(key) == first[key] for version in versions)
    }


def validate_deprecation(path: str, version: Json) -> Causes:
    warning = version.get("deprecationWarning")
    field = f"{path}.deprecationWarning"
    if warning is None:
        return
    if not version.get("deprecated"):
        yield checks.invalid(field, warning, "can only be set for deprecated versions")
        return
    if len(warning.encode()) > WARNING_LENGTH_MAX:
        yield checks.invalid(field, warning, f"must be <= {WARNING_LENGTH_MAX} characters long")
    if not warning:
        yield checks.invalid(field, warning, "must not be an empty string")
    for index, char in enumerate(warning):
        if not char.isprintable():
            detail = (
                "must only contain printable UTF-8 characters; non-printable character found at "
                f"index {len(warning[:index].encode())}"
            )
            yield checks.invalid(field, warning, detail)
            return


def validate_version_fields(
    path: str,
    version_fields: Json,
    *,
    schema_error_key: str,
    has_status: bool,
    bounds_names: bool,
) -> Causes:
    """Validate the hoistable fields, either of one version or as hoisted into `spec`."""
    schema = trees.at(version_fields, "schema.openAPIV3Schema")
    if schema is not None:
        error_path = f"{path}.{schema_error_key}.openAPIV3Schema"
        yield from schema_rules.schema(
            error_path, schema, has_status=has_status, bounds_names=bounds_names
        )
    scale = trees.at(version_fields, "subresources.scale")
    if scale is not None:
        yield from _validate_scale(f"{path}.subresources.scale", scale)
    for column_path, column in trees.indexed(
        version_fields, "additionalPrinterColumns", base=f"{path}."
    ):
        yield from _validate_column(column_path, column)
    selectable_fields = trees.list_at(version_fields, "selectableFields")
    if selectable_fields and schema is None:
        detail = "may only be set when validations.schema is included"
        yield checks.invalid(f"{path}.selectableFields", "", detail)
        return
    for index, selectable in enumerate(selectable_fields):
        error_path = f"{path}.selectableFields[{index}].jsonPath"
        json_path = selectable.get("jsonPath")
        yield from _validate_selectable_field(error_path, json_path or "", schema)
        if json_path and selectable in selectable_fields[:index]:
            yield checks.duplicate(error_path, json_path)
    if len(selectable_fields) > SELECTABLE_FIELDS_MAX:
        yield checks.too_many(
            f"{path}.selectableFields", len(selectable_fields), SELECTABLE_FIELDS_MAX
        )


def _validate_scale(path: str, scale: Json) -> Causes:
    for key, roots in (
        ("specReplicasPath", (".spec",)),
        ("statusReplicasPath", (".status",)),
        ("labelSelectorPath", (".spec", ".status")),
    ):
        json_path = scale.get(key) or ""
        field = f"{path}.{key}"
        if not json_path:
            if key != "labelSelectorPath":
                yield checks.required(field)
        elif not json_path.startswith("."):
            yield checks.invalid(field, json_path, "must be a simple json path starting with .")
        elif not json_path.startswith(tuple(f"{root}." for root in roots)):
            allowed_roots = roots[0] if len(roots) == 1 else f"either {' or '.join(roots)}"
            yield checks.invalid(field, json_path, f"should be a json path under {allowed_roots}")


def _validate_column(path: str, column: Json) -> Causes:
    if not column.get("name"):
        yield checks.required(f"{path}.name")
    type_ = column.get("type") or ""
    format_ = column.get("format") or ""
    json_path = column.get("jsonPath") or ""
    detail = f"must be one of {','.join(_COLUMN_TYPES)}"
    if not type_:
        yield checks.required(f"{path}.type", detail)
    elif type_ not in _COLUMN_TYPES:
        yield checks.invalid(f"{path}.type", type_, detail)
    if format_ and format_ not in _COLUMN_FORMATS:
        detail = f"must be one of {','.join(_COLUMN_FORMATS)}"
        yield checks.invalid(f"{path}.format", format_, detail)
    if not json_path:
        yield checks.required(f"{path}.JSONPath")
    elif not json_path.startswith("."):
        detail = "must be a simple json path starting with ."
        yield checks.invalid(f"{path}.JSONPath", json_path, detail)


def _validate_selectable_field(field: str, json_path: str, schema: Json) -> Causes:
    """Require `json_path`, such as `.spec.color`, to name a selectable field of `schema`.

    Errors are reported at `field`.
    """
    if not json_path:
        yield checks.required(field)
        return
    root, *rest = json_path.removeprefix(".").split(".")
    field_schema: Any = schema
    for name in (root, *rest):
        field_schema = trees.dict_at(field_schema, "properties").get(name)
    if root == "metadata":
        yield checks.invalid(field, json_path, "must not point to fields in metadata")
    elif not json_path.startswith(".") or field_schema is None:
        yield checks.invalid(
            field, json_path, "is an invalid path: does not refer to a valid field"
        )
    elif field_schema.get("type") not in _SELECTABLE_TYPES:
        yield checks.invalid(
            field,
            json_path,
            "must point to a field of type string, boolean or integer. Enum string fields and "
            "strings with formats are allowed.",
        )
