"""Prunes and defaults custom resources by their structural schema, in one pass and in place.

Unknown fields are pruned and reported, as are nulls in non-nullable fields. The metadata of
embedded resources is normalized, then defaults are applied. Each schema that needs work is compiled
to a closure on first use; other schemas have none, so a plain value costs one dict lookup.

Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema/{pruning,
defaulting,objectmeta}.
"""

from collections.abc import Callable
from typing import Any, Final

import orjson

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema import scheme
from pybernetes.schema.normalise import normalise

from ..rules import checks

PRESERVE: Final = "x-kubernetes-preserve-unknown-fields"
EMBEDDED: Final = "x-kubernetes-embedded-resource"
IDENTITY: Final = frozenset({"apiVersion", "kind", "metadata"})
"""The fields that every object has, regardless of its schema."""

_SCALARS: Final = frozenset({"string", "integer", "number", "boolean"})
_UNKNOWN: Final = object()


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
    fault: str = ""
    """The error message; empty if the field was unknown and has been pruned."""
    value: Any = None


Coerce = Callable[[Any, list[Violation]], None]
Factory = Callable[[], Any]


def compiled(schema: Json, mode: Mode, *, is_root: bool = False) -> Coerce | None:
    """Compile a schema to a coercion function, or return None if no value needs coercion."""
    if _is_scalar(schema):
        return None
    preserves_unknown = bool(schema.get(PRESERVE))
    items = schema.get("items")
    has_members = schema.get("properties") or schema.get("additionalProperties") is not None
    if schema.get("type") == "array" or (isinstance(items, dict) and not has_members):
        return _list(
            items if isinstance(items, dict) else None, mode, preserves_unknown=preserves_unknown
        )
    if preserves_unknown and not has_members and not schema.get(EMBEDDED):
        return None
    return _object(schema, mode, preserves_unknown=preserves_unknown, is_root=is_root)


def _lazy(handlers: dict[str, Coerce | None], name: str, schema: Json, mode: Mode) -> Coerce | None:
    """Return a stub that compiles a property's schema on first use and replaces itself."""
    if _is_scalar(schema):
        return None

    def coerce(value: Any, violations: list[Violation]) -> None:
        handler = handlers[name] = compiled(schema, mode)
        if handler is not None:
            handler(value, violations)

    return coerce


def _is_scalar(schema: Json) -> bool:
    return schema.get("type") in _SCALARS or bool(schema.get("x-kubernetes-int-or-string"))


def _fills_null(schema: Any) -> bool:
    return (
        isinstance(schema, dict)
        and not schema.get("nullable")
        and schema.get("default") is not None
    )


def _prefix(violations: list[Violation], start: int, part: str) -> None:
    for each in violations[start:]:
        separator = "." if each.path and each.path[0] != "[" else ""
        each.path = f"{part}{separator}{each.path}"


def _object(schema: Json, mode: Mode, *, preserves_unknown: bool, is_root: bool) -> Coerce:
    properties: Json = dict(schema.get("properties") or {})
    is_embedded = bool(schema.get(EMBEDDED)) and not is_root
    if is_root:
        for name in IDENTITY:  # already handled when the object was decoded
            properties.pop(name, None)
    if is_embedded and "metadata" in properties:  # its schema may add defaults, but must not prune
        properties["metadata"] = {**properties["metadata"], PRESERVE: True}
    handlers: dict[str, Coerce | None] = {}
    for name, child in properties.items():
        handlers[name] = _lazy(handlers, name, child, mode)
    nullable = {name for name, child in properties.items() if child.get("nullable")}
    factories = {
        name: factory for name, child in properties.items() if (factory := _default(child, mode))
    }
    fills = tuple(factories.items()) if mode.fills_defaults else ()
    others = _additional_fields(schema, mode, preserves_unknown=preserves_unknown)
    has_identity = is_root or is_embedded

    def coerce(tree: Any, violations: list[Violation]) -> None:
        if tree.__class__ is not dict:
            return  # validation rejects it
        dropped: list[str] | None = None
        for key, value in tree.items():
            handle: Any = handlers.get(key, _UNKNOWN)
            if value is None or handle is _UNKNOWN:
                if value is None and handle is not _UNKNOWN:
                    if key in nullable or key in factories:
                        continue
                elif (has_identity and key in IDENTITY) or others(tree, key, value, violations):
                    continue
                if dropped is None:
                    dropped = []
                dropped.append(key)
            elif handle is not None:
                before = len(violations)
                handle(value, violations)
                if len(violations) != before:
                    _prefix(violations, before, key)
        if dropped is not None:
            for key in dropped:
                del tree[key]
        if is_embedded:
            _coerce_identity(tree, violations, mode)
        for key, make in fills:
            if tree.get(key) is None and (key not in tree or key not in nullable):
                tree[key] = make()

    return coerce


def _additional_fields(
    schema: Json, mode: Mode, *, preserves_unknown: bool
) -> Callable[[Json, str, Any, list[Violation]], bool]:
    """Return the handler for fields not in `properties`; it returns whether to keep the field."""
    additional = schema.get("additionalProperties")
    if additional is None:

        def unknown(tree: Json, key: str, value: Any, violations: list[Violation]) -> bool:
            if not preserves_unknown:
                violations.append(Violation(key))
            return preserves_unknown

        return unknown
    if not isinstance(additional, dict):  # any value, but Kubernetes prunes all fields of objects

        def any_value(tree: Json, key: str, value: Any, violations: list[Violation]) -> bool:
            if not preserves_unknown:
                before = len(violations)
                _prune_all(value, violations)
                _prefix(violations, before, key)
            return True

        return any_value
    handle = compiled(additional, mode)
    factory = _default(additional, mode)
    is_nullable = bool(additional.get("nullable"))

    def one_of_many(tree: Json, key: str, value: Any, violations: list[Violation]) -> bool:
        if value is None:
            if factory is not None and not is_nullable and mode.fills_defaults:
                tree[key] = factory()
            return is_nullable or factory is not None
        if handle is not None:
            before = len(violations)
            handle(value, violations)
            if len(violations) != before:
                _prefix(violations, before, key)
        return True

    return one_of_many


def _prune_all(value: Any, violations: list[Violation]) -> None:
    if value.__class__ is dict:
        violations += [Violation(key) for key in value]
        value.clear()
    elif value.__class__ is list:
        for index, item in enumerate(value):
            before = len(violations)
            _prune_all(item, violations)
            _prefix(violations, before, f"[{index}]")


def _list(items: Json | None, mode: Mode, *, preserves_unknown: bool) -> Coerce | None:
    if items is not None and preserves_unknown:  # a list's marker applies to its items
        items = {**items, PRESERVE: True}
    handle = compiled(items, mode) if items is not None else None
    factory = _default(items, mode) if items is not None and _fills_null(items) else None
    factory = factory if mode.fills_defaults else None
    if items is not None and handle is None and factory is None:
        return None

    def coerce(value: Any, violations: list[Violation]) -> None:
        if value.__class__ is not list:
            return  # validation rejects it
        if items is None:
            if not preserves_unknown:
                _prune_all(value, violations)
            return
        for index, item in enumerate(value):
            if item is None:
                if factory is not None:
                    value[index] = factory()
            elif handle is not None:
                before = len(violations)
                handle(item, violations)
                if len(violations) != before:
                    _prefix(violations, before, f"[{index}]")

    return coerce


def _default(schema: Json, mode: Mode) -> Factory | None:
    """Return a factory for a schema's default, with nested defaults applied, or None."""
    default = schema.get("default")
    if default is None:
        return None
    if default.__class__ not in (dict, list):
        return lambda: default
    raw: bytes | None = None

    def make() -> Any:
        nonlocal raw
        if raw is None:
            value = orjson.loads(orjson.dumps(default))
            coerce = compiled(schema, mode)
            if coerce is not None:
                coerce(value, [])
            raw = orjson.dumps(value)
        return orjson.loads(raw)

    return make


def _coerce_identity(tree: Json, violations: list[Violation], mode: Mode) -> None:
    """Normalize the apiVersion, kind and metadata of an embedded resource."""
    for key in ("apiVersion", "kind"):
        if key in tree and tree[key].__class__ is not str:
            if mode.is_lenient:
                del tree[key]
            else:
                violations.append(Violation(key, "must be a string", tree[key]))
    if "metadata" not in tree:
        return
    metadata = tree["metadata"]
    if metadata is None:
        tree["metadata"] = {}
        return
    original = orjson.loads(orjson.dumps(metadata))
    if mode.is_lenient and metadata.__class__ is not dict:
        return
    for problem in normalise(scheme.load().types["meta.v1.ObjectMeta"], metadata):
        if problem.code == "unknown":
            violations.append(Violation(f"metadata.{problem.path}"))
        elif mode.is_lenient:
            metadata.pop(problem.path.partition(".")[0].partition("[")[0], None)
        else:
            violations.append(Violation("metadata", problem.message, original))
            return


def format_violation(each: Violation) -> str:
    """Format the error for a malformed embedded resource."""
    cause = checks.invalid(each.path, each.value, each.fault)
    return f"{cause.field}: {cause.message}"
