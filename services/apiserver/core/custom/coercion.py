"""Prunes and defaults custom resources by their structural schema, in one pass and in place.

Kubernetes calls this coercion. Unknown fields are pruned and reported, and nulls in non-nullable
fields are dropped. The metadata of embedded resources is normalized, then defaults are applied.

For speed, a schema is compiled on first use to a closure, its *handler*, which is called only for
objects and lists. If they need no work, the handler is None. Field paths are built only for
violations, while the recursion unwinds.

An object or a list where the schema expects another type is left to validation, but all its fields
are unknown.

Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema/{pruning,
defaulting,objectmeta}.
"""

from collections.abc import Callable, Iterator
from typing import Any, Final

import orjson

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema import scheme
from pybernetes.schema.normalise import normalise

from ..rules import checks

PRESERVE_UNKNOWN_FIELDS: Final = "x-kubernetes-preserve-unknown-fields"
EMBEDDED_RESOURCE: Final = "x-kubernetes-embedded-resource"
IDENTITY: Final = frozenset({"apiVersion", "kind", "metadata"})
"""The fields that every object has, regardless of its schema."""

_SCALARS: Final = frozenset({"string", "integer", "number", "boolean"})
_CONTAINERS: Final = frozenset({dict, list})
_NOT_IN_PROPERTIES: Final = object()


@dataclass(frozen=True, slots=True)
class Mode:
    """Options for the steps other than pruning."""

    fills_defaults: bool = True
    is_lenient: bool = False
    """Drop malformed metadata of embedded resources, which may have been stored unvalidated."""


@dataclass(slots=True)
class Violation:
    """A schema violation. Each nesting level prepends its segment to the path."""

    path: str
    message: str = ""
    value: Any = None
    is_of_embedded: bool = False
    """Whether it concerns an embedded resource's identity, which Kubernetes checks separately."""

    @property
    def is_unknown_field(self) -> bool:
        """Whether the field has been pruned. Only a malformed value has a message."""
        return not self.message


Coerce = Callable[[Any, list[Violation]], None]
"""Coerces a value in place, and appends its violations to the list."""
Factory = Callable[[], Any]
"""Returns a fresh copy of a default value."""


def compile_schema(schema: Json, mode: Mode, *, is_root: bool = False) -> Coerce | None:
    """Compile a schema to a coercion function, or return None if no value needs coercion."""
    preserves_unknown = bool(schema.get(PRESERVE_UNKNOWN_FIELDS))
    if _is_scalar(schema):
        return None if preserves_unknown else _prune_all
    items = schema.get("items")
    has_members = schema.get("properties") or schema.get("additionalProperties") is not None
    if schema.get("type") == "array" or (isinstance(items, dict) and not has_members):
        return _compile_list(
            items if isinstance(items, dict) else None, mode, preserves_unknown=preserves_unknown
        )
    if preserves_unknown and not has_members and not schema.get(EMBEDDED_RESOURCE):
        return None
    return _compile_object(schema, mode, preserves_unknown=preserves_unknown, is_root=is_root)


def _compile_lazily(
    handlers: dict[str, Coerce | None], name: str, schema: Json, mode: Mode
) -> Coerce | None:
    """Return a stub that compiles a property's schema on first use and replaces itself."""
    if _is_scalar(schema):
        return compile_schema(schema, mode)

    def coerce(value: Any, violations: list[Violation]) -> None:
        handler = handlers[name] = compile_schema(schema, mode)
        if handler is not None:
            handler(value, violations)

    return coerce


def _is_scalar(schema: Json) -> bool:
    return schema.get("type") in _SCALARS or bool(schema.get("x-kubernetes-int-or-string"))


def _fills_null(schema: Any) -> bool:
    """Return whether a schema's default replaces an explicit null."""
    return (
        isinstance(schema, dict)
        and not schema.get("nullable")
        and schema.get("default") is not None
    )


def _prefix_paths(
    violations: list[Violation], start: int, step: str, *, is_map_key: bool = False
) -> None:
    """Put a field name or index in front of the paths of the violations from `start` on."""
    for violation in violations[start:]:
        part = f"[{step}]" if is_map_key and violation.is_of_embedded else step
        separator = "." if violation.path and violation.path[0] != "[" else ""
        violation.path = f"{part}{separator}{violation.path}"


def _compile_object(schema: Json, mode: Mode, *, preserves_unknown: bool, is_root: bool) -> Coerce:
    properties: Json = dict(schema.get("properties") or {})
    is_embedded = bool(schema.get(EMBEDDED_RESOURCE)) and not is_root
    if is_root:
        for name in IDENTITY:  # already handled when the object was decoded
            properties.pop(name, None)
    if is_embedded and "metadata" in properties:  # its schema may add defaults, but must not prune
        properties["metadata"] = {**properties["metadata"], PRESERVE_UNKNOWN_FIELDS: True}
    handlers: dict[str, Coerce | None] = {}
    for name, child in properties.items():
        handlers[name] = _compile_lazily(handlers, name, child, mode)
    nullable = {name for name, child in properties.items() if child.get("nullable")}
    default_factories = {
        name: factory
        for name, child in properties.items()
        if (factory := _default_factory(child, mode))
    }
    defaults_to_fill = tuple(default_factories.items()) if mode.fills_defaults else ()
    coerce_additional = _compile_additional_fields(
        schema, mode, preserves_unknown=preserves_unknown
    )
    has_identity = is_root or is_embedded

    def coerce(tree: Any, violations: list[Violation]) -> None:
        if tree.__class__ is not dict:
            if not preserves_unknown:
                _prune_all(tree, violations)
            return
        dropped: list[str] | None = None  # rarely needed, so it is allocated on demand
        for key, value in tree.items():
            handler: Any = handlers.get(key, _NOT_IN_PROPERTIES)
            may_be_dropped = value is None or handler is _NOT_IN_PROPERTIES
            if may_be_dropped:
                if handler is _NOT_IN_PROPERTIES:
                    is_identity = has_identity and key in IDENTITY
                    is_kept = is_identity or coerce_additional(tree, key, value, violations)
                else:  # a null stays if it is allowed, or if a default can replace it below
                    is_kept = key in nullable or key in default_factories
                if is_kept:
                    continue
                if dropped is None:
                    dropped = []
                dropped.append(key)
            elif value.__class__ in _CONTAINERS and handler is not None:
                first_new = len(violations)
                handler(value, violations)
                if len(violations) != first_new:
                    _prefix_paths(violations, first_new, key)
        if dropped is not None:
            for key in dropped:
                del tree[key]
        if is_embedded:
            violations += _coerce_identity(tree, mode)
        for key, make_default in defaults_to_fill:
            # An explicit null stays in a nullable field.
            if tree.get(key) is None and (key not in tree or key not in nullable):
                tree[key] = make_default()

    return coerce


def _compile_additional_fields(
    schema: Json, mode: Mode, *, preserves_unknown: bool
) -> Callable[[Json, str, Any, list[Violation]], bool]:
    """Return the handler for fields not in `properties`; it returns whether to keep the field."""
    additional = schema.get("additionalProperties")
    if additional is None:

        def coerce_unknown(tree: Json, key: str, value: Any, violations: list[Violation]) -> bool:
            if not preserves_unknown:
                violations.append(Violation(key))
            return preserves_unknown

        return coerce_unknown
    if not isinstance(additional, dict):
        # `additionalProperties: true` allows any value. That value has no schema, so Kubernetes
        # prunes all fields of the objects in it.

        def coerce_untyped(tree: Json, key: str, value: Any, violations: list[Violation]) -> bool:
            first_new = len(violations)
            _prune_all(value, violations)
            _prefix_paths(violations, first_new, key)
            return True

        return coerce_untyped
    value_handler = compile_schema(additional, mode)
    make_default = _default_factory(additional, mode)
    is_nullable = bool(additional.get("nullable"))

    def coerce_typed(tree: Json, key: str, value: Any, violations: list[Violation]) -> bool:
        if value is None:
            if make_default is not None and not is_nullable and mode.fills_defaults:
                tree[key] = make_default()
            return is_nullable or make_default is not None
        if value.__class__ in _CONTAINERS and value_handler is not None:
            first_new = len(violations)
            value_handler(value, violations)
            if len(violations) != first_new:
                _prefix_paths(violations, first_new, key, is_map_key=True)
        return True

    return coerce_typed


def _prune_all(value: Any, violations: list[Violation]) -> None:
    """Empty an object, or all objects in a list, and report each removed field as unknown."""
    if value.__class__ is dict:
        violations += [Violation(key) for key in value]
        value.clear()
    elif value.__class__ is list:
        for index, item in enumerate(value):
            first_new = len(violations)
            _prune_all(item, violations)
            _prefix_paths(violations, first_new, f"[{index}]")


def _compile_list(
    item_schema: Json | None, mode: Mode, *, preserves_unknown: bool
) -> Coerce | None:
    if item_schema is not None and preserves_unknown:  # the items inherit this from their list
        item_schema = {**item_schema, PRESERVE_UNKNOWN_FIELDS: True}
    item_handler = compile_schema(item_schema, mode) if item_schema is not None else None
    make_default = None
    if item_schema is not None and mode.fills_defaults and _fills_null(item_schema):
        make_default = _default_factory(item_schema, mode)
    if preserves_unknown and item_handler is None and make_default is None:
        return None

    def coerce(value: Any, violations: list[Violation]) -> None:
        if value.__class__ is not list or item_schema is None:
            if not preserves_unknown:
                _prune_all(value, violations)
            return
        for index, item in enumerate(value):
            if item is None:
                if make_default is not None:
                    value[index] = make_default()
            elif item.__class__ in _CONTAINERS and item_handler is not None:
                first_new = len(violations)
                item_handler(item, violations)
                if len(violations) != first_new:
                    _prefix_paths(violations, first_new, f"[{index}]")

    return coerce


def _default_factory(schema: Json, mode: Mode) -> Factory | None:
    """Return a factory for a schema's default, with nested defaults applied, or None."""
    default = schema.get("default")
    if default is None:
        return None
    if default.__class__ not in (dict, list):
        return lambda: default
    raw: bytes | None = None  # the coerced default as JSON; parsing it gives a fresh copy

    def make() -> Any:
        nonlocal raw
        if raw is None:
            value = orjson.loads(orjson.dumps(default))
            coerce = compile_schema(schema, mode)
            if coerce is not None:
                coerce(value, [])
            raw = orjson.dumps(value)
        return orjson.loads(raw)

    return make


def _coerce_identity(tree: Json, mode: Mode) -> Iterator[Violation]:
    """Normalize the apiVersion, kind and metadata of an embedded resource."""
    for key in ("apiVersion", "kind"):
        if key in tree and tree[key].__class__ is not str:
            if mode.is_lenient:
                del tree[key]
            else:
                yield Violation(key, "must be a string", tree[key], is_of_embedded=True)
    if "metadata" not in tree:
        return
    metadata = tree["metadata"]
    if metadata is None:
        tree["metadata"] = {}
        return
    original = orjson.loads(orjson.dumps(metadata))  # a copy, since `normalise` works in place
    if mode.is_lenient and metadata.__class__ is not dict:
        return
    for problem in normalise(scheme.load().types["meta.v1.ObjectMeta"], metadata):
        if problem.code == "unknown":
            yield Violation(f"metadata.{problem.path}", is_of_embedded=True)
        elif mode.is_lenient:
            top_level_field = problem.path.partition(".")[0].partition("[")[0]
            metadata.pop(top_level_field, None)
        else:
            yield Violation("metadata", problem.message, original, is_of_embedded=True)
            return


def format_violation(violation: Violation) -> str:
    """Format the error for a malformed embedded resource."""
    cause = checks.invalid(violation.path, violation.value, violation.message)
    return f"{cause.field}: {cause.message}"
