"""OpenAPI v3: one document per group and version, as kubectl reads them.

`kubectl explain` walks the schemas; `kubectl apply` checks whether the patch operation of a kind
accepts `fieldValidation`, and finds merge keys in the schemas' extensions.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from types import MappingProxyType
from typing import Any, Final

from pybernetes.machinery.releases import NEWEST
from pybernetes.machinery.resource import Json

from .openapi_operations import Operation, Path, paths, root
from .openapi_overview import overview
from .openapi_parameters import Parameter
from .openapi_schemas import PATCH, PATCH_TYPES, REFERENCE, reachable, reference, schemas
from .published import Published
from .scheme import Scheme
from .types import Type

INFO: Final[Json] = {"title": "Kubernetes", "version": NEWEST.git_version}
MEDIA_TYPES: Final = (
    "application/json",
    "application/vnd.kubernetes.protobuf",
    "application/yaml",
)
READABLE_TYPES: Final = ("application/json", "application/yaml")
"""Media types of kinds without a protobuf message."""
STREAMED_TYPES: Final = (
    "application/json;stream=watch",
    "application/vnd.kubernetes.protobuf;stream=watch",
)
ANY_TYPE: Final = "*/*"
RESPONSES: Final = {200: "OK", 201: "Created", 202: "Accepted"}
_NO_OTHERS: Final[Mapping[str, str]] = MappingProxyType({})
_COMMON_TYPES: Final = ("meta.v1.Status", "meta.v1.DeleteOptions", "meta.v1.WatchEvent")
"""The types that the document of every group and version includes."""


def index(hashes: Mapping[str, str], others: Mapping[str, str] = _NO_OTHERS) -> Json:
    """Return the /openapi/v3 index: the URL of each document, by its root path.

    The URL has a content hash, so clients may cache the document forever. `others` are the URLs of
    extension API servers' documents.
    """
    urls = {path: f"/openapi/v3/{path}?hash={digest}" for path, digest in hashes.items()}
    urls = {**others, **urls}
    return {"paths": {path: {"serverRelativeURL": urls[path]} for path in sorted(urls)}}


def documents(scheme: Scheme) -> Mapping[str, Callable[[], Json]]:
    """Return a builder for each document, by its root path, such as `apis/apps/v1`."""
    builders: dict[str, Callable[[], Json]] = {}
    for path in overview(scheme):
        builders[path.path.strip("/")] = partial(_build, scheme, [path], extra=[])
    for group, version in scheme.group_versions():
        builders[root(group, version)] = partial(document, scheme, group, version)
    return builders


def document(scheme: Scheme, group: str, version: str) -> Json:
    """Return the document of one group and version; KeyError if nothing is served there."""
    if (group, version) not in scheme.group_versions():
        raise KeyError(f"no resources in {root(group, version)}")
    discovery_paths = [
        path for path in overview(scheme) if path.path == f"/{root(group, version)}/"
    ]
    return _build(
        scheme, [*discovery_paths, *paths(scheme, group, version)], kinds(scheme, group, version)
    )


def kinds(scheme: Scheme, group: str, version: str) -> list[Type]:
    """Return the types of a group and version whose schemas are published, used or not."""
    kind_types = [scheme.types[name] for name in _COMMON_TYPES]
    for resource_type in scheme.resources():
        if (resource_type.resource.group, resource_type.resource.version) == (group, version):
            kind_types.append(resource_type.type)
    return kind_types


def bodies(api_paths: Sequence[Path]) -> Iterator[Type]:
    """Yield the request and response types of the operations."""
    for path in api_paths:
        for operation in path.operations:
            for type_ in (operation.body, operation.response):
                if type_ is not None:
                    yield type_


def _build(scheme: Scheme, api_paths: Sequence[Path], extra: Sequence[Type]) -> Json:
    """Build the document of some paths, with the schemas that they and the `extra` types need."""
    types = reachable([*extra, *bodies(api_paths)])
    untyped = untyped_of(api_paths)
    document: Json = {
        "openapi": "3.0.0",
        "info": INFO,
        "paths": {path.path: _path(path) for path in api_paths},
    }
    if types or untyped:
        document["components"] = {"schemas": schemas(types, scheme, *untyped)}
    return document


def untyped_of(api_paths: Sequence[Path]) -> set[str]:
    """Return the names of the "untyped" schemas that the paths use.

    These have no protobuf message, and so no `Type`: a patch, or the response of /version.
    """
    operations = [operation for path in api_paths for operation in path.operations]
    untyped = {operation.untyped for operation in operations if operation.untyped}
    if any(operation.action == "patch" for operation in operations):
        untyped.add(PATCH)
    return untyped


def _path(path: Path) -> Json:
    path_item: Json = {operation.method: _operation(operation) for operation in path.operations}
    if path.parameters:
        path_item["parameters"] = [_parameter(parameter) for parameter in path.parameters]
    return path_item


def _parameter(parameter: Parameter) -> Json:
    parameter_spec: Json = {
        "name": parameter.name,
        "in": "path" if parameter.is_in_path else "query",
        "description": parameter.description,
        "schema": {"type": parameter.type, "uniqueItems": True},
    }
    if parameter.is_in_path:
        parameter_spec["required"] = True
    return parameter_spec


def _operation(operation: Operation) -> Json:
    content = _content(operation)
    responses: Json = {
        str(code): {"description": RESPONSES[code], "content": content} for code in operation.codes
    }
    operation_spec: Json = {
        "description": operation.description,
        "operationId": operation.id,
        "responses": responses | {"401": {"description": "Unauthorized"}},
        "tags": [operation.tag],
        **extensions(operation),
    }
    if operation.is_deprecated:
        operation_spec["deprecated"] = True
    if operation.parameters:
        operation_spec["parameters"] = [_parameter(parameter) for parameter in operation.parameters]
    if operation.action == "patch":
        body_schema = {"$ref": REFERENCE + PATCH}
        operation_spec["requestBody"] = _body(body_schema, patch_types(operation), is_required=True)
    elif operation.body is not None:
        body_schema = reference(operation.body)
        operation_spec["requestBody"] = _body(
            body_schema, (ANY_TYPE,), is_required=operation.is_body_required
        )
    return operation_spec


def extensions(operation: Operation) -> Json:
    """Return an operation's x-kubernetes extensions: its action and its kind."""
    vendor_extensions: Json = {}
    if operation.action:
        vendor_extensions["x-kubernetes-action"] = operation.action
    if operation.group_version_kind is not None:
        names = ("group", "version", "kind")
        vendor_extensions["x-kubernetes-group-version-kind"] = dict(
            zip(names, operation.group_version_kind, strict=True)
        )
    return vendor_extensions


def response_types(operation: Operation) -> Sequence[str]:
    """Return the media types of an operation's response."""
    if operation.action == "connect":
        return (ANY_TYPE,)
    if operation.untyped:
        return ("application/json",)
    if operation.response is None:
        return ("text/plain", *MEDIA_TYPES)
    if isinstance(operation.response, Published):  # a custom resource
        return READABLE_TYPES
    return (*MEDIA_TYPES, *STREAMED_TYPES) if operation.can_watch else MEDIA_TYPES


def patch_types(operation: Operation) -> Sequence[str]:
    """Return the media types of the patches that an operation takes."""
    if isinstance(operation.response, Published):  # a custom resource
        return PATCH_TYPES[:-1]  # all but strategic merge patch
    return PATCH_TYPES


def response_schema(operation: Operation) -> Json:
    """Return the schema of an operation's response."""
    if operation.untyped:
        return {"$ref": REFERENCE + operation.untyped}
    return reference(operation.response) if operation.response is not None else {"type": "string"}


def _content(operation: Operation) -> Json:
    schema = response_schema(operation)
    return {media_type: {"schema": schema} for media_type in response_types(operation)}


def _body(schema: Json, media_types: Sequence[str], *, is_required: bool) -> Any:
    content = {media_type: {"schema": schema} for media_type in media_types}
    return {"content": content, "required": True} if is_required else {"content": content}
