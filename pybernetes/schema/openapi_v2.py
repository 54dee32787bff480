"""OpenAPI v2 (Swagger): the whole API in one document, for older clients and generators.

Features that v2 lacks are dropped or simplified, as in Kubernetes: no defaults, no `oneOf`, and
`$ref` is inlined next to its sibling keys.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from pybernetes.machinery.resource import Json

from .openapi import (
    ANY_TYPE,
    INFO,
    RESPONSES,
    bodies,
    extensions,
    kinds,
    patch_types,
    response_schema,
    response_types,
    untyped_of,
)
from .openapi_operations import Operation, Path, paths
from .openapi_overview import overview
from .openapi_parameters import Parameter
from .openapi_schemas import PATCH, REFERENCE, reachable, reference, schemas
from .published import Published
from .scheme import Scheme
from .types import Type

DEFINITIONS: Final = "#/definitions/"
_PARAMETERS: Final = "#/parameters/"
_SECURITY: Final = {
    "securityDefinitions": {
        "BearerToken": {
            "description": "A bearer token.",
            "type": "apiKey",
            "name": "authorization",
            "in": "header",
        }
    },
    "security": [{"BearerToken": []}],
}


def document(scheme: Scheme) -> Json:
    """Return the OpenAPI v2 document."""
    api_paths = list(overview(scheme))
    types: list[Type] = []
    for group, version in scheme.group_versions():
        api_paths += paths(scheme, group, version)
        types += kinds(scheme, group, version)
    api_paths.sort(key=lambda path: path.path)
    # Define these types, the operations' bodies, and every type that their fields refer to.
    used = reachable([*types, *bodies(api_paths)])
    untyped_names = untyped_of(api_paths)
    definitions = schemas(used, scheme, *untyped_names)
    definitions |= {
        type_.openapi_name: type_.simple_schema for type_ in used if isinstance(type_, Published)
    }
    shared_parameters: dict[str, Json] = {}  # by name; `_path` fills it below
    return {
        "swagger": "2.0",
        "info": INFO,
        "paths": {path.path: _path(path, shared_parameters) for path in api_paths},
        "definitions": {name: _to_v2(schema) for name, schema in definitions.items()},
        "parameters": dict(sorted(shared_parameters.items())),
        **_SECURITY,
    }


def _path(path: Path, shared_parameters: dict[str, Json]) -> Json:
    path_item: Json = {
        operation.method: _operation(operation, shared_parameters) for operation in path.operations
    }
    if path.parameters:
        path_item["parameters"] = [
            _share_parameter(parameter, shared_parameters) for parameter in path.parameters
        ]
    return path_item


def _share_parameter(parameter: Parameter, shared_parameters: dict[str, Json]) -> Json:
    """Add a parameter to the document's shared definitions, and return a reference to it.

    If another definition has its name, return the parameter's own definition instead.
    """
    name = f"{parameter.name}-{parameter.type}" if parameter.type != "string" else parameter.name
    definition = _parameter(parameter)
    shared_definition = shared_parameters.setdefault(name, definition)
    if shared_definition != definition:
        return definition
    return {"$ref": _PARAMETERS + name}


def _parameter(parameter: Parameter) -> Json:
    parameter_spec: Json = {
        "name": parameter.name,
        "in": "path" if parameter.is_in_path else "query",
        "description": parameter.description,
        "type": parameter.type,
        "uniqueItems": True,
    }
    if parameter.is_in_path:
        parameter_spec["required"] = True
    return parameter_spec


def _operation(operation: Operation, shared_parameters: dict[str, Json]) -> Json:
    consumes, schema = _request_body(operation)
    parameters: list[Json] = []
    if schema is not None:
        body: Json = {"name": "body", "in": "body", "schema": schema}
        parameters.append(body | {"required": True} if operation.is_body_required else body)
    # kubectl before 1.27 looks for the parameters of a patch, and does not follow references.
    is_patch = operation.method == "patch"
    parameters += [
        _parameter(parameter) if is_patch else _share_parameter(parameter, shared_parameters)
        for parameter in operation.parameters
    ]
    response = {"schema": _to_v2(response_schema(operation))}
    responses: Json = {
        str(code): {"description": RESPONSES[code], **response} for code in operation.codes
    }
    operation_spec: Json = {
        "consumes": list(consumes),
        "produces": list(response_types(operation)),
        "schemes": ["https"],
        "description": operation.description,
        "operationId": operation.id,
        "responses": responses | {"401": {"description": "Unauthorized"}},
        "tags": [operation.tag],
        **extensions(operation),
    }
    if parameters:
        operation_spec["parameters"] = parameters
    if operation.is_deprecated:
        operation_spec["deprecated"] = True
    return operation_spec


def _request_body(operation: Operation) -> tuple[Sequence[str], Json | None]:
    """Return the media types of a body, and its schema."""
    if operation.action == "patch":
        return patch_types(operation), {"$ref": DEFINITIONS + PATCH}
    if operation.body is None:
        return (ANY_TYPE,), None
    return (ANY_TYPE,), _to_v2(reference(operation.body))


def _to_v2(schema: Mapping[str, Any]) -> Json:
    """Convert a v3 schema to v2."""
    v2_schema = dict(schema)
    v2_schema.pop("default", None)
    if "oneOf" in v2_schema:  # a number or a string, such as IntOrString
        del v2_schema["oneOf"]
        v2_schema["type"] = "string"
    # v3 wraps a `$ref` in `allOf` to give it sibling keys. Unwrap it.
    for part in v2_schema.pop("allOf", ()):
        v2_schema |= part
    if "$ref" in v2_schema:
        v2_schema["$ref"] = DEFINITIONS + v2_schema["$ref"].removeprefix(REFERENCE)
    for key in ("items", "additionalProperties"):
        if isinstance(v2_schema.get(key), dict):
            v2_schema[key] = _to_v2(v2_schema[key])
    if "properties" in v2_schema:
        v2_schema["properties"] = {
            name: _to_v2(property) for name, property in v2_schema["properties"].items()
        }
    return v2_schema
