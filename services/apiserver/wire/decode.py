"""Decodes a request body into a normalised JSON tree of the expected kind.

Decoding has two steps. `read` parses JSON, YAML or protobuf. `complete` checks the kind, and
normalises the tree: it checks types, drops unknown fields, and fills in static defaults. The error
messages are Kubernetes' own, which is why they name Go types.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/endpoints/handlers/create.go and
staging/src/k8s.io/apimachinery/pkg/runtime/serializer.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import field
from enum import Enum
from functools import partial
from typing import Any

import orjson

from pybernetes.formats import yaml_values
from pybernetes.formats.yaml_values import YamlError
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.errors import ApiError, BadRequest, UnsupportedMediaType, invalid
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema import opaque, scheme
from pybernetes.schema.normalise import normalise
from pybernetes.schema.types import Problem, Type
from pybernetes.schema.wire import WireError

from . import json_bodies, protobuf
from .json_bodies import JsonError, StrictError

JSON_TYPE = "application/json"
YAML_TYPE = "application/yaml"
READABLE = (JSON_TYPE, YAML_TYPE, protobuf.MEDIA_TYPE)

QUOTED_BYTES_MAX = 30
"""Bytes of an unparsable body that are quoted in the error."""

_OLD_EVICTION = ("policy/v1beta1", "Eviction")
_NO_VERSION_PREFIX = "couldn't get version/kind; json parse error: "
_GO_TYPE_META_STRUCT = (
    'struct { APIVersion string "json:\\"apiVersion,omitempty\\""; '
    'Kind string "json:\\"kind,omitempty\\"" }'
)


class FieldValidation(Enum):
    """How unknown and duplicate fields are handled."""

    IGNORE = "Ignore"
    WARN = "Warn"
    STRICT = "Strict"


def field_validation(text: str) -> FieldValidation:
    """Parse the fieldValidation parameter; the default is Warn. Raises BadRequest."""
    if not text:
        return FieldValidation.WARN
    try:
        return FieldValidation(text)
    except ValueError:
        raise BadRequest(
            f'fieldValidation: Unsupported value: "{text}": '
            'supported values: "Ignore", "Strict", "Warn"'
        ) from None


@dataclass(frozen=True, slots=True)
class RequestBody:
    """A parsed request body, not yet validated."""

    tree: Json
    text: bytes
    """The body re-encoded as JSON by `json_bodies.check`, whatever its original format.

    That function enforces the size and depth limits, and wraps the JSON in extra brackets to do so.
    """
    repeated: Sequence[StrictError] = ()
    """Empty unless a field is repeated. Then it also has candidate errors for unknown fields."""


@dataclass(slots=True)
class Decoded:
    """A tree that conforms to the schema, and warnings for the client."""

    tree: Json
    warnings: list[str] = field(default_factory=list)


def decode(body: bytes, media_type: str, type_: Type, validation: FieldValidation) -> Decoded:
    """Parse and normalise the object in a body.

    Raises BadRequest, UnsupportedMediaType.
    """
    return complete(read(body, media_type, type_, validation), type_, validation)


def complete(request_body: RequestBody, type_: Type, validation: FieldValidation) -> Decoded:
    """Check the kind of a parsed body, and normalise it. Raises BadRequest."""
    return normalised(tree_of(request_body.tree, type_), type_, validation, request_body.repeated)


def options_of(body: bytes, media_type: str, type_: Type) -> Json:
    """Return the options in a request body, or {} if it is empty. Raises BadRequest.

    Option kinds are accepted in every group and version.
    """
    if not body:
        return {}
    tree = read(body, media_type, type_, FieldValidation.IGNORE).tree
    if tree.get("kind") not in (None, "", type_.short_name):
        _fill_in_and_check_kind(tree, type_)  # raises the error for a wrong kind
    return normalised(tree, type_, FieldValidation.IGNORE).tree


def parse(body: bytes, media_type: str = JSON_TYPE) -> Any:
    """Return the JSON value in a body. Raises BadRequest, UnsupportedMediaType."""
    try:
        match media_type:
            case "application/json":
                value = json_bodies.load(body)
            case "application/yaml":
                value = yaml_values.load(body)
            case _:
                raise unsupported_media_type(READABLE)
        json_bodies.check(value, len(body))
    except (JsonError, YamlError) as error:
        raise BadRequest(str(error)) from None
    return value


def parse_response(body: bytes) -> Any:
    """Parse a webhook's response as YAML, unless it starts as a JSON object. Raises ValueError."""
    if body.lstrip().startswith(b"{"):
        return json_bodies.load(body.decode(errors="replace").encode())  # as Go does
    value = yaml_values.load(body)
    json_bodies.check(value, len(body))
    return value


def unsupported_media_type(readable: Iterable[str]) -> UnsupportedMediaType:
    """Return the error for an unsupported media type."""
    return UnsupportedMediaType(
        "the body of the request was in an unknown format - accepted media types include: "
        + ", ".join(readable)
    )


def tree_of(value: Any, type_: Type) -> Json:
    """Return a JSON value as an object of a kind. Raises BadRequest if it is another kind."""
    try:
        return _fill_in_and_check_kind(_as_object(value), type_)
    except JsonError as error:
        raise BadRequest(str(error)) from None


def _protobuf_unsupported(type_: Type) -> BadRequest:
    """Return the error for a custom resource in protobuf."""
    return _cannot_handle_error(
        type_,
        "object *unstructured.Unstructured does not implement the protobuf marshalling interface "
        "and cannot be encoded to a protobuf message",
    )


def _check_custom_kind(value: Json, type_: Type) -> Json:
    """Check the apiVersion and kind of a custom resource; unlike built-ins it must set both."""
    api_version = value.get("apiVersion") or ""
    kind = value.get("kind") or ""
    if not kind:
        raise JsonError(f"Object 'Kind' is missing in '{orjson.dumps(value).decode()}'")
    if api_version != type_.api_version:
        raise BadRequest(
            f"the API version in the data ({api_version}) does not match "
            f"the expected API version ({type_.api_version})"
        )
    if kind != type_.short_name:
        cause = Cause("kind", "FieldValueInvalid", _mismatch_message(kind, type_.short_name))
        resource = Resource(type_.group, type_.version, kind, "", namespaced=False)
        metadata = value.get("metadata")
        name = metadata.get("name") if isinstance(metadata, dict) else None
        raise invalid(resource, str(name or ""), [cause])
    return value


def _mismatch_message(actual: str, expected: str) -> str:
    return f'Invalid value: "{actual}": must be {expected}'


def _fill_in_and_check_kind(value: Json, type_: Type) -> Json:
    """Return `value`, changed in place. Raises BadRequest if it is not of `type_`."""
    is_custom_resource = type_.handling is not None
    if is_custom_resource:
        return _check_custom_kind(value, type_)
    expected_api_version = type_.api_version
    expected_kind = type_.short_name
    api_version = value.get("apiVersion") or expected_api_version
    kind = value.get("kind") or expected_kind
    value["apiVersion"] = api_version
    value["kind"] = kind
    if (api_version, kind) == _OLD_EVICTION and kind == expected_kind:  # accepted for old clients
        value["apiVersion"] = api_version = expected_api_version
    if api_version == expected_api_version and kind == expected_kind:
        return value
    group, _, version = api_version.rpartition("/")
    subject = f'{kind} in version "{version}" cannot be handled as a {expected_kind}: '
    if scheme.load().kind(group, version, kind) is None:
        raise BadRequest(
            f'{subject}no kind "{kind}" is registered for version "{api_version}" '
            'in scheme "pkg/api/legacyscheme/scheme.go:30"'
        )
    if kind != expected_kind:
        internal_group = type_.group.partition(".")[0] or "core"
        raise BadRequest(
            f"{subject}converting ({version}.{kind}) to ({internal_group}.{expected_kind}): "
            "unknown conversion"
        )
    raise BadRequest(
        f"the API version in the data ({api_version}) does not match "
        f"the expected API version ({expected_api_version})"
    )


def normalised(
    tree: Json,
    type_: Type,
    validation: FieldValidation,
    repeated: Sequence[StrictError] = (),
    make_error: Callable[[str], ApiError] | None = None,
    unchanged: Iterable[str] = (),
) -> Decoded:
    """Normalise a tree in place to its stored form. Raises BadRequest for schema violations.

    `repeated` is as in `RequestBody`. `make_error` builds another exception to raise instead.
    `unchanged` names the top-level fields that equal the stored object's, and so can be skipped.
    """
    metadata = tree.get("metadata")
    if isinstance(metadata, dict) and metadata.get("managedFields") == [] and not type_.handling:
        # A client resets managedFields with `[]` or `[{}]`. Normalising a built-in kind would drop
        # the empty list, so use the other form.
        metadata["managedFields"] = [{}]
    problems = normalise(type_, tree, unchanged)
    if not problems and not repeated:
        return Decoded(tree)
    new_error = make_error or partial(_cannot_handle_error, type_)
    # Unknown fields are handled as `validation` says. Any other problem is always an error.
    fatal_problems = [problem for problem in problems if problem.code != "unknown"]
    if fatal_problems:
        raise new_error(fatal_problems[0].message)
    if validation is FieldValidation.STRICT:
        raise new_error(strict_message(problems, repeated))
    if validation is FieldValidation.WARN:
        return Decoded(tree, _strict_messages(problems, repeated))
    return Decoded(tree)


def _cannot_handle_error(type_: Type, reason: str) -> BadRequest:
    kind = type_.short_name
    return BadRequest(
        f'{kind} in version "{type_.version}" cannot be handled as a {kind}: {reason}'
    )


def strict_message(problems: Iterable[Problem], repeated: Sequence[StrictError] = ()) -> str:
    """Return the message of a strict decoding error."""
    return "strict decoding error: " + ", ".join(_strict_messages(problems, repeated))


def _strict_messages(problems: Iterable[Problem], candidates: Sequence[StrictError]) -> list[str]:
    """Return the errors for unknown and duplicate fields, in the order of the source text.

    To convey that order, `candidates` has an "unknown field" error for every field of the text.
    Only those that `problems` confirms are kept.
    """
    unknown = dict.fromkeys(problem.message for problem in problems)
    errors = [error.message for error in candidates if error.is_certain or error.message in unknown]
    return list(dict.fromkeys((*errors, *unknown)))


def read(body: bytes, media_type: str, type_: Type, validation: FieldValidation) -> RequestBody:
    """Return the object in a body. Raises BadRequest, UnsupportedMediaType."""
    try:
        match media_type:
            case "application/json":
                value, text, repeated = _read_json(body, validation)
                if opaque.occurs_in(type_):
                    json_bodies.check_text_depth(body)
                    opaque.attach_texts(type_, value, body)
            case "application/yaml":
                value, text, repeated = _read_yaml(body, validation)
            case protobuf.MEDIA_TYPE:
                is_custom_resource = type_.handling is not None
                if is_custom_resource:
                    raise _protobuf_unsupported(type_)
                value = protobuf.decode(body, type_)
                repeated = ()
                text = json_bodies.check(value, len(body))
                if opaque.occurs_in(type_):
                    json_bodies.check_text_depth(opaque.dumps(value))
            case _:
                raise unsupported_media_type(READABLE)
        return RequestBody(_as_object(value), text, repeated)
    except (JsonError, YamlError, WireError) as error:
        raise BadRequest(
            f"the object provided is unrecognized (must be of type {type_.short_name}): "
            f"{error} ({_excerpt(body)})"
        ) from None


def _read_json(
    body: bytes, validation: FieldValidation
) -> tuple[Any, bytes, Sequence[StrictError]]:
    """Parse JSON; return the values for the three fields of a `RequestBody`."""
    try:
        value = json_bodies.load(body)
        text = json_bodies.check(value, len(body))
    except JsonError as error:
        raise JsonError(f"{_NO_VERSION_PREFIX}{error}") from None
    if validation is FieldValidation.IGNORE:
        return value, text, ()
    return value, text, json_bodies.strict_errors(body, text)


def _read_yaml(
    body: bytes, validation: FieldValidation
) -> tuple[Any, bytes, Sequence[StrictError]]:
    """Parse YAML; return the values for the three fields of a `RequestBody`."""
    value = yaml_values.load(body)
    text = json_bodies.check(value, len(body))
    if validation is FieldValidation.IGNORE:
        return value, text, ()
    duplicates_message = yaml_values.duplicates(body)
    return (
        value,
        text,
        [StrictError(duplicates_message, is_certain=True)] if duplicates_message else (),
    )


def _as_object(value: Any) -> Json:
    """Check that a value is an object with a valid apiVersion and kind. Raises JsonError."""
    if value is None:
        return {}
    if not isinstance(value, dict):
        go_type = json_bodies.go_type(value)
        raise JsonError(
            f"{_NO_VERSION_PREFIX}json: cannot unmarshal {go_type} "
            f"into Go value of type {_GO_TYPE_META_STRUCT}"
        )
    for name in ("apiVersion", "kind"):
        actual = value.get(name)
        if actual is not None and not isinstance(actual, str):
            raise JsonError(
                f"{_NO_VERSION_PREFIX}json: cannot unmarshal {json_bodies.go_type(actual)} "
                f"into Go struct field .{name} of type string"
            )
    api_version = value.get("apiVersion") or ""
    if api_version.count("/") > 1:
        raise JsonError(f"unexpected GroupVersion string: {api_version}")
    return value


def _excerpt(body: bytes) -> str:
    """Return the beginning of a body: as text if it could be JSON, in hexadecimal otherwise."""
    if not body:
        return "<empty>"
    head = body[:QUOTED_BYTES_MAX]
    text = head.decode(errors="replace") if body.startswith(b"{") else head.hex()
    return text + " ..." if len(body) > QUOTED_BYTES_MAX else text
