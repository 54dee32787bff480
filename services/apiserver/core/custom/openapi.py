"""Publishes CRD schemas in OpenAPI, for `kubectl explain`.

Each schema is published twice: in full in OpenAPI v3, and in v2 without what that version cannot
express or older kubectl cannot handle.

Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg/controller/openapi/{builder,v2}.
"""

from collections.abc import Callable
from typing import Any, Final

from pybernetes.machinery.resource import Json
from pybernetes.schema import scheme
from pybernetes.schema.openapi_schemas import REFERENCE as REF_PREFIX
from pybernetes.schema.openapi_schemas import reference
from pybernetes.schema.published import Published
from pybernetes.schema.scheme import ResourceType
from pybernetes.schema.types import Field, Type

from .coercion import EMBEDDED_RESOURCE, PRESERVE_UNKNOWN_FIELDS

_INT_OR_STRING: Final = [{"type": "integer"}, {"type": "string"}]
_ALTERNATIVES: Final = ("allOf", "anyOf", "oneOf", "not")
_METADATA_DESCRIPTION: Final = (
    "Standard object's metadata: its name, labels and annotations, among others."
)
_MODEL_TYPE: Final = "core.v1.ConfigMap"
"""The built-in type from which the standard apiVersion, kind and metadata fields are copied."""
_MODEL_LIST_TYPE: Final = f"{_MODEL_TYPE}List"


def published_kinds(
    served: ResourceType, read_schema: Callable[[], Json], selectable: tuple[str, ...] = ()
) -> tuple[Published, Published]:
    """Return the OpenAPI types of a custom resource and of its list.

    Their schemas are built on first use. `read_schema` returns the CRD version's schema, and
    `selectable` has the paths of its selectable fields.
    """
    resource = served.resource
    group = resource.group
    version = resource.version

    def kind_extensions(kind: str) -> Json:
        extensions: Json = {
            "x-kubernetes-group-version-kind": [{"group": group, "version": version, "kind": kind}]
        }
        if selectable:
            extensions["x-kubernetes-selectable-fields"] = [
                {"fieldPath": path} for path in selectable
            ]
        return extensions

    def v3_schema() -> Json:
        return _with_standard_properties(_to_v3(read_schema())) | kind_extensions(resource.kind)

    def v2_schema() -> Json:
        schema = read_schema()
        if schema.get(PRESERVE_UNKNOWN_FIELDS):
            # With any `properties`, even the standard ones, kubectl would reject unknown fields.
            return {"type": "object"} | kind_extensions(resource.kind)
        return _with_standard_properties(_to_v2(schema)) | kind_extensions(resource.kind)

    object_type = Published(
        group=group,
        version=version,
        kind=resource.kind,
        fields=_referring_fields(_MODEL_TYPE),
        make=v3_schema,
        simplify=v2_schema,
    )

    def list_schema() -> Json:
        return _build_list_schema(served, object_type) | kind_extensions(served.list_kind)

    list_type = Published(
        group=group,
        version=version,
        kind=served.list_kind,
        fields=_referring_fields(_MODEL_LIST_TYPE),
        make=list_schema,
        simplify=list_schema,  # the same in v2 as in v3
    )
    return object_type, list_type


def _built_in_type(name: str) -> Type:
    return scheme.load().types[name]


def _referring_fields(type_name: str) -> dict[str, Field]:
    """Return the standard fields that refer to other types, which the document must include."""
    return {"metadata": _built_in_type(type_name).fields["metadata"]}


def _standard_properties(type_name: str = _MODEL_TYPE) -> Json:
    """Return the properties that every object has."""
    type_ = _built_in_type(type_name)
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


def _build_list_schema(served: ResourceType, item_type: Published) -> Json:
    items = {
        "type": "array",
        "description": f"The {served.resource.plural}.",
        "items": {"$ref": REF_PREFIX + item_type.openapi_name},
    }
    return {
        "type": "object",
        "description": f"A list of {served.resource.kind} objects.",
        "required": ["items"],
        "properties": {**_standard_properties(_MODEL_LIST_TYPE), "items": items},
    }


def _map_subschemas(schema: Json, convert: Callable[[Json], Json]) -> Json:
    """Return a copy of a schema, with `convert` applied to each direct subschema."""
    mapped = dict(schema)
    for key in ("items", "additionalProperties"):
        if isinstance(schema.get(key), dict):
            mapped[key] = convert(schema[key])
    if "properties" in schema:
        mapped["properties"] = {
            name: convert(child) for name, child in schema["properties"].items()
        }
    return mapped


def _to_v3(crd_schema: Json) -> Json:
    """Return a schema with its x-kubernetes extensions spelled out in standard OpenAPI."""
    schema = _map_subschemas(crd_schema, _to_v3)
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
    if not schema.get(EMBEDDED_RESOURCE):
        return schema
    required = [*(schema.get("required") or ())]
    required += [name for name in ("kind", "apiVersion") if name not in required]
    return {**_with_standard_properties(schema), "required": required}


def _to_v2(crd_schema: Json) -> Json:
    """Return a schema without what OpenAPI v2 cannot express or older kubectl cannot handle.

    kubectl validates objects against the result, so it must accept all that the CRD accepts.
    Kubernetes: `ToStructuralOpenAPIV2`.
    """
    schema = dict(crd_schema)
    for key in ("default", *_ALTERNATIVES):
        schema.pop(key, None)
    preserves_unknown = schema.get(PRESERVE_UNKNOWN_FIELDS)
    allows_null = schema.pop("nullable", False)

    # kubectl takes a null for a missing field, so a field that may be null cannot be required.
    properties = schema.get("properties") or {}
    nullable_names = {name for name, child in properties.items() if child.get("nullable")}
    required = [name for name in schema.get("required") or () if name not in nullable_names]
    if required:
        schema["required"] = required
    else:
        schema.pop("required", None)

    # In v2, only a schema without a type and a structure accepts null or unknown fields.
    if allows_null or preserves_unknown:
        schema.pop("items", None)
        schema.pop("properties", None)
    is_open_object = preserves_unknown and schema.get("type") == "object"
    # kubectl cannot handle an array without `items`, which may have been removed just above.
    is_array_without_items = schema.get("type") == "array" and "items" not in schema
    if allows_null or is_open_object or is_array_without_items:
        schema.pop("type", None)

    schema = _map_subschemas(schema, _to_v2)
    if preserves_unknown:
        return schema  # `_expand_embedded` would give it `properties` again
    return _expand_embedded(schema)
