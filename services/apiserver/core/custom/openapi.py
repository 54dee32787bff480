"""Publishes CRD schemas in OpenAPI, for `kubectl explain`.

OpenAPI v2 has no anyOf, oneOf or nullable, and older kubectl cannot handle `properties` on an
object that allows unknown fields, so these are omitted from v2.

`PRESERVE` is the key x-kubernetes-preserve-unknown-fields, and `EMBEDDED` is
x-kubernetes-embedded-resource. `scheme.load()` describes the built-in API types.

Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg/controller/openapi/{builder,v2}.
"""

from collections.abc import Callable
from typing import Any, Final

from pybernetes.machinery.resource import Json
from pybernetes.schema import scheme
from pybernetes.schema.openapi_schemas import REFERENCE, reference
from pybernetes.schema.published import Published
from pybernetes.schema.scheme import ResourceType
from pybernetes.schema.types import Field

from .coercion import EMBEDDED, PRESERVE

_INT_OR_STRING: Final = [{"type": "integer"}, {"type": "string"}]
_ALTERNATIVES: Final = ("allOf", "anyOf", "oneOf", "not")
_METADATA_DESCRIPTION: Final = (
    "Standard object's metadata: its name, labels and annotations, among others."
)
_TEMPLATE_KIND: Final = "core.v1.ConfigMap"
"""The kind from which the standard apiVersion, kind and metadata fields are copied."""


def published_kinds(
    served: ResourceType, read_schema: Callable[[], Json], selectable: tuple[str, ...] = ()
) -> tuple[Published, Published]:
    """Return the OpenAPI types of a custom resource and of its list.

    Their schemas are built on first use. `read_schema` returns a fresh copy of the CRD version's
    schema, and `selectable` has the paths of its selectable fields.
    """
    resource = served.resource
    group = resource.group
    version = resource.version

    def kind_extensions(kind_name: str) -> Json:
        kind_schema: Json = {
            "x-kubernetes-group-version-kind": [
                {"group": group, "version": version, "kind": kind_name}
            ]
        }
        if selectable:
            kind_schema["x-kubernetes-selectable-fields"] = [
                {"fieldPath": path} for path in selectable
            ]
        return kind_schema

    def v3_schema() -> Json:
        schema = _expand_extensions(read_schema())
        return _with_standard_properties(schema) | kind_extensions(resource.kind)

    def v2_schema() -> Json:
        schema = read_schema()
        if schema.get(PRESERVE):
            return {"type": "object"} | kind_extensions(resource.kind)
        return _with_standard_properties(_to_v2(schema)) | kind_extensions(resource.kind)

    def list_schema() -> Json:
        return _build_list_schema(served, kind) | kind_extensions(served.list_kind)

    # These fields refer to other types, whose schemas the document must then include.
    fields = {"metadata": _standard_field("metadata")}
    kind = Published(group, version, resource.kind, fields, v3_schema, v2_schema)
    list_fields = {"metadata": scheme.load().types[f"{_TEMPLATE_KIND}List"].fields["metadata"]}
    # The list has the same schema in v3 and v2.
    list_kind = Published(group, version, served.list_kind, list_fields, list_schema, list_schema)
    return kind, list_kind


def _standard_field(name: str) -> Field:
    return scheme.load().types[_TEMPLATE_KIND].fields[name]


def _standard_properties(type_name: str = _TEMPLATE_KIND) -> Json:
    """Return the properties that every object has."""
    type_ = scheme.load().types[type_name]
    comments = type_.field_comments
    metadata = type_.fields["metadata"].type
    assert metadata is not None
    return {
        "apiVersion": {"type": "string", "description": comments["apiVersion"]},
        "kind": {"type": "string", "description": comments["kind"]},
        "metadata": {"description": _METADATA_DESCRIPTION, "allOf": [reference(metadata)]},
    }


def _with_standard_properties(schema: Json) -> Json:
    return {**schema, "properties": {**(schema.get("properties") or {}), **_standard_properties()}}


def _build_list_schema(served: ResourceType, item: Published) -> Json:
    items = {
        "type": "array",
        "description": f"The {served.resource.plural}.",
        "items": {"$ref": REFERENCE + item.openapi_name},
    }
    return {
        "type": "object",
        "description": f"A list of {served.resource.kind} objects.",
        "required": ["items"],
        "properties": {**_standard_properties(f"{_TEMPLATE_KIND}List"), "items": items},
    }


def _map_subschemas(schema: Json, change: Callable[[Json], Json]) -> None:
    """Apply `change` to each direct subschema, in place."""
    for key in ("items", "additionalProperties"):
        if isinstance(schema.get(key), dict):
            schema[key] = change(schema[key])
    if "properties" in schema:
        schema["properties"] = {name: change(child) for name, child in schema["properties"].items()}


def _expand_extensions(schema: Json) -> Json:
    """Expand the x-kubernetes extensions into standard OpenAPI constructs."""
    _map_subschemas(schema, _expand_extensions)
    if schema.get("x-kubernetes-int-or-string"):
        # The two types go into `anyOf`. If that is in use for something else, they go into the
        # first item of `allOf`, unless the CRD's author has already put them there.
        all_of: list[Any] = schema.get("allOf") or []
        is_declared = all_of and all_of[0].get("anyOf") == _INT_OR_STRING
        if not schema.get("anyOf"):
            schema["anyOf"] = _INT_OR_STRING
        elif schema["anyOf"] != _INT_OR_STRING and not is_declared:
            schema["allOf"] = [{"anyOf": _INT_OR_STRING}, *all_of]
    return _expand_embedded(schema)


def _expand_embedded(schema: Json) -> Json:
    """Declare apiVersion, kind and metadata, if the schema is an embedded resource."""
    if not schema.get(EMBEDDED):
        return schema
    required = [*(schema.get("required") or ())]
    required += [name for name in ("kind", "apiVersion") if name not in required]
    return {**_with_standard_properties(schema), "required": required}


def _to_v2(schema: Json) -> Json:
    """Remove from a schema, in place, what OpenAPI v2 cannot express, and return the result."""
    for key in ("default", *_ALTERNATIVES):
        schema.pop(key, None)
    preserves_unknown = schema.get(PRESERVE)
    is_nullable = schema.pop("nullable", False)
    properties = schema.get("properties") or {}
    if nullable := {name for name, child in properties.items() if child.get("nullable")}:
        schema["required"] = [name for name in schema.get("required") or () if name not in nullable]
    if preserves_unknown or is_nullable:
        schema.pop("items", None)
        schema.pop("properties", None)
    loses_type = is_nullable or (preserves_unknown and schema.get("type") == "object")
    if loses_type or (schema.get("type") == "array" and "items" not in schema):
        schema.pop("type", None)
    if not schema.get("required"):
        schema.pop("required", None)
    _map_subschemas(schema, _to_v2)
    return schema if preserves_unknown else _expand_embedded(schema)
