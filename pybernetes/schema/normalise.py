"""Normalises a JSON tree into the form that the API server stores, in one pass and in place.

This mirrors a round trip through Go's typed objects: nulls and empty values are dropped unless the
field keeps them, values are canonicalised, static defaults are applied, and unknown fields are
pruned. Problems are returned, not raised: the caller's fieldValidation decides whether an unknown
field is an error.

Each type gets one handler, a closure that is built on first use. It walks a dict once and calls the
handlers of its fields. Defaults that depend on other fields are applied by the API server's code
for each kind.

For a container, `{"name": "a", "args": [], "workingDir": "", "colour": "red"}` loses `args` and
`workingDir`, which are empty, and `colour`, which is a problem. It gains `"resources": {}`, since
Go always writes that struct.

This runs for each field of each write. Hence the inlined cases, and `__class__ is` for type checks.
"""

import copy
from collections.abc import Callable, Iterable
from functools import cache
from typing import Any, Final

from pybernetes.machinery.resource import Json

from . import scalars
from .pending_problems import PendingProblem, add_wrong_string, prepend_path, wrong_type
from .spec_cache import SpecCache
from .types import ABSENT, ZERO, Field, Problem, Scalar, Type


def normalise(type_: Type, tree: Json, unchanged: Iterable[str] = ()) -> list[Problem]:
    """Normalise `tree` in place; return its problems, starting with the one Go would report.

    `unchanged` names top-level keys whose values come from the stored object, and so are already
    normalised. They are skipped, except in custom resources.
    """
    if type_.handling is not None:
        return type_.handling.normalise(tree)
    problems: list[PendingProblem] = []
    skipped = {name: tree[name] for name in unchanged}
    # Many objects have equal specs, such as a ReplicaSet's pods, so normalised specs are cached.
    spec_key = _SPECS.key(type_, tree.get("spec")) if type_.kind and "spec" not in skipped else None
    if spec_key is not None and (cached := _SPECS.get(spec_key)) is not None:
        skipped["spec"] = cached
        spec_key = None  # so that it is not added to the cache again
    # An empty placeholder costs little to walk, and keeps the member's position.
    for name in skipped:
        tree[name] = {}
    _normaliser(type_)(tree, problems)
    if skipped:
        tree.update(skipped)
    if spec_key is not None and not problems:
        _SPECS.add(spec_key, tree["spec"])
    if not problems:
        return []
    problems.sort(key=lambda problem: not problem.aborts_decoding)
    return [problem.finish(type_.short_name) for problem in problems]


_SPECS: Final = SpecCache()


SCHEMA_OR: Final = "schema_or_"
"""The prefix of the JSON forms that are either a schema or something else."""

_Handler = Callable[[Any, list[PendingProblem]], Any]
"""Maps a value and the problems found so far to the value to store, or _DROP."""
_DROP: Final = object()

_PYTHON_TYPES: Final = {Scalar.STRING: str, Scalar.BOOL: bool}
_GO_NAMES: Final = {
    Scalar.STRING: "string",
    Scalar.BOOL: "bool",
    Scalar.INT32: "int32",
    Scalar.INT64: "int64",
    Scalar.DOUBLE: "float64",
    Scalar.BYTES: "[]uint8",
}
_MAGNITUDE_BITS: Final = {Scalar.INT32: 31, Scalar.INT64: 63}


@cache
def _normaliser(type_: Type) -> _Handler:
    """Return the function that normalises values of a type."""
    if type_.json.startswith(SCHEMA_OR):
        return _schema_or_normaliser(type_)
    if type_.json:
        return _form_handler(
            scalars.CANONICAL[type_.json], aborts_decoding=type_.json in scalars.CUSTOM_UNMARSHALED
        )
    return _struct_normaliser(type_)


def _struct_normaliser(type_: Type) -> _Handler:
    """Return an object's normaliser. Its tables are filled on first use, so types may recurse."""
    # Fast path: most fields are strings, so they are checked inline.
    strings_dropped_if_empty: set[str] = set()
    strings_kept_if_empty: set[str] = set()
    handlers: dict[str, _Handler] = {}
    defaults: list[tuple[str, Any]] = []
    default_factories: list[tuple[str, Callable[[], Any]]] = []
    is_ready = False
    struct_name = type_.short_name
    package = type_.version or "v1"

    def run(tree: Any, problems: list[PendingProblem]) -> Any:
        nonlocal is_ready
        if not is_ready:
            _fill_tables(
                type_,
                strings_dropped_if_empty,
                strings_kept_if_empty,
                handlers,
                defaults,
                default_factories,
            )
            is_ready = True
        if tree.__class__ is not dict:
            problems.append(wrong_type(tree, f"{package}.{struct_name}"))
            return tree
        dropped_keys: list[str] | None = None
        # A branch that keeps the member ends with `continue`; the others drop it.
        for key, value in tree.items():
            if key in strings_dropped_if_empty:
                if value.__class__ is str and value:
                    continue
                if value is not None and value != "":
                    add_wrong_string(problems, key, value, struct_name)
                    continue
            elif key in strings_kept_if_empty:
                if value.__class__ is str:
                    continue
                if value is not None:
                    add_wrong_string(problems, key, value, struct_name)
                    continue
            elif (handle := handlers.get(key)) is None:
                problems.append(PendingProblem(key, "unknown", ""))
            elif value is not None:
                problems_before = len(problems)
                new = handle(value, problems)
                if len(problems) != problems_before:
                    prepend_path(problems, problems_before, key, struct_name)
                if new is value:
                    continue
                if new is not _DROP:
                    tree[key] = new
                    continue
            if dropped_keys is None:
                dropped_keys = []
            dropped_keys.append(key)
        if dropped_keys is not None:
            for key in dropped_keys:
                del tree[key]
        for key, default in defaults:
            if key not in tree:
                tree[key] = default
        for key, factory in default_factories:
            if key not in tree:
                tree[key] = factory()
        return tree

    return run


def _schema_or_normaliser(type_: Type) -> _Handler:
    """Return the normaliser for a JSON schema, or its boolean or list alternative."""
    schema = next(field.type for field in type_.own_fields if field.type is not None)
    normalise_schema = _normaliser(schema)

    def run(value: Any, problems: list[PendingProblem]) -> Any:
        if value.__class__ is dict:
            return normalise_schema(value, problems)
        if type_.json == "schema_or_bool":
            is_valid = value.__class__ is bool
        elif type_.json == "schema_or_strings":
            is_valid = value.__class__ is list and all(item.__class__ is str for item in value)
        else:
            is_valid = value.__class__ is list
            if is_valid:
                for index, item in enumerate(value):
                    problems_before = len(problems)
                    normalise_schema(item, problems)
                    prepend_path(problems, problems_before, f"[{index}]")
        if not is_valid:
            problems.append(wrong_type(value, f"v1.{type_.short_name}"))
        return value

    return run


def _fill_tables(
    type_: Type,
    strings_dropped_if_empty: set[str],
    strings_kept_if_empty: set[str],
    handlers: dict[str, _Handler],
    defaults: list[tuple[str, Any]],
    default_factories: list[tuple[str, Callable[[], Any]]],
) -> None:
    """Sort a type's fields into the lookup tables of its normaliser."""
    for field in type_.fields.values():
        if field.is_single and field.scalar is Scalar.STRING:
            if _drops_zero(field):
                strings_dropped_if_empty.add(field.json)
            else:
                strings_kept_if_empty.add(field.json)
        else:
            handlers[field.json] = _field_handler(field)
        default = _default(field)
        if default is ABSENT:
            if field.is_struct_by_value and field.type is not None and not field.type.json:
                default_factories.append((field.json, _empty_factory(field.type)))
        elif default.__class__ in (dict, list):
            default_factories.append((field.json, _default_factory(field, default)))
        else:
            defaults.append((field.json, default))


def _drops_zero(field: Field) -> bool:
    """Whether the field's zero value is removed: Go omits it, or a default takes its place."""
    return not field.has_presence and (
        not field.keeps_empty or _default(field) != ZERO.get(field.scalar)
    )


def _default(field: Field) -> Any:
    """The default of an absent field, or ABSENT."""
    zero = ZERO.get(field.scalar)
    # A declared default applies, unless it is a zero value that Go would omit.
    if field.default is not ABSENT and (
        field.has_presence or field.keeps_empty or field.default != zero
    ):
        return field.default
    if not field.is_single:
        return ABSENT
    # Otherwise, a field that Go always writes gets its zero value.
    if field.is_struct_by_value and field.type is not None:
        return scalars.ZERO.get(field.type.json, ABSENT)
    if field.keeps_empty and not field.has_presence:
        return zero
    return ABSENT


def _empty_factory(type_: Type) -> Callable[[], Any]:
    def make() -> Any:
        return _normaliser(type_)({}, [])

    return make


def _default_factory(field: Field, default: Any) -> Callable[[], Any]:
    """A factory of fresh, normalised copies of an object or list default."""

    def make() -> Any:
        value = copy.deepcopy(default)
        _field_handler(field)(value, [])
        return value

    return make


def _field_handler(field: Field) -> _Handler:
    handle_item = _item_handler(field)
    keeps_empty = field.keeps_empty
    if field.map:
        return _map_handler(field, handle_item)
    if field.repeated:
        if field.scalar is Scalar.STRING:
            return _string_list_handler(keeps_empty)
        return _list_handler(handle_item, _zero_factory(field), keeps_empty, _go_name(field))
    if field.scalar is Scalar.MESSAGE:
        return handle_item
    if not _drops_zero(field):
        return handle_item

    def drop_if_zero(value: Any, problems: list[PendingProblem]) -> Any:
        return handle_item(value, problems) or _DROP

    return drop_if_zero


def _go_name(field: Field) -> str:
    """The Go type name of the values of a list or a map."""
    type_ = field.type
    if type_ is None:
        return _GO_NAMES[field.scalar]
    if type_.json == "quantity":
        return "resource.Quantity"
    return f"{type_.version or 'v1'}.{type_.short_name}"


def _item_handler(field: Field) -> _Handler:
    """Return the handler for one field value, list item or map value."""
    if field.type is not None:
        return _normaliser(field.type)
    if field.scalar is Scalar.BYTES:
        return _form_handler(scalars.canonical_bytes)
    if field.scalar in _MAGNITUDE_BITS:
        return _integer_handler(field.scalar)
    if field.scalar is Scalar.DOUBLE:
        return _check_double
    python_type = _PYTHON_TYPES[field.scalar]
    go_name = _GO_NAMES[field.scalar]

    def check(value: Any, problems: list[PendingProblem]) -> Any:
        if value.__class__ is not python_type:
            problems.append(wrong_type(value, go_name))
        return value

    return check


def _integer_handler(scalar: Scalar) -> _Handler:
    high = 1 << _MAGNITUDE_BITS[scalar]
    low = -high
    go_name = _GO_NAMES[scalar]

    def check(value: Any, problems: list[PendingProblem]) -> Any:
        if value.__class__ is not int:
            if value.__class__ is not float or not value.is_integer():
                problems.append(wrong_type(value, go_name))
                return value
            value = int(value)
        if not low <= value < high:
            problems.append(wrong_type(value, go_name))
        return value

    return check


def _check_double(value: Any, problems: list[PendingProblem]) -> Any:
    if value.__class__ is not float and value.__class__ is not int:
        problems.append(wrong_type(value, _GO_NAMES[Scalar.DOUBLE]))
    return value


def _form_handler(canonical: Callable[[Any], Any], *, aborts_decoding: bool = False) -> _Handler:
    """Return the handler of a value with a special JSON form, such as a quantity or a time."""

    def run(value: Any, problems: list[PendingProblem]) -> Any:
        try:
            result = canonical(value)
        except scalars.NotOfType as error:
            problems.append(wrong_type(value, str(error)))
        except ValueError as error:
            problems.append(PendingProblem("", "format", str(error)))
        else:
            return _DROP if result is None else result
        problems[-1].aborts_decoding = aborts_decoding
        return value

    return run


def _zero_factory(field: Field) -> Callable[[], Any]:
    """A factory of the zero value that replaces a null in a list or a map."""
    if field.type is None:
        return lambda: ZERO[field.scalar]
    type_ = field.type
    if type_.json:
        return lambda: scalars.ZERO.get(type_.json)
    return _empty_factory(type_)


def _string_list_handler(keeps_empty: bool) -> _Handler:
    def run(value: Any, problems: list[PendingProblem]) -> Any:
        if value.__class__ is not list:
            problems.append(wrong_type(value, "[]string"))
        elif value:
            for index, item in enumerate(value):
                if item.__class__ is not str:
                    if item is None:
                        value[index] = ""
                    else:
                        add_wrong_string(problems, f"[{index}]", item, struct_name="")
        elif not keeps_empty:
            return _DROP
        return value

    return run


def _list_handler(
    handle_item: _Handler, make_zero: Callable[[], Any], keeps_empty: bool, go_name: str
) -> _Handler:
    def run(value: Any, problems: list[PendingProblem]) -> Any:
        if value.__class__ is not list:
            problems.append(wrong_type(value, f"[]{go_name}"))
            return value
        if not value and not keeps_empty:
            return _DROP
        for index, old in enumerate(value):
            problems_before = len(problems)
            new = make_zero() if old is None else handle_item(old, problems)
            if new is not old:
                value[index] = new
            if len(problems) != problems_before:
                prepend_path(problems, problems_before, f"[{index}]")
        return value

    return run


def _map_handler(field: Field, handle_item: _Handler) -> _Handler:
    make_zero = _zero_factory(field)
    keeps_empty = field.keeps_empty
    go_name = _go_name(field)
    unchanged_class = _PYTHON_TYPES.get(field.scalar)

    def run(value: Any, problems: list[PendingProblem]) -> Any:
        if value.__class__ is not dict:
            problems.append(wrong_type(value, f"map[string]{go_name}"))
            return value
        if not value and not keeps_empty:
            return _DROP
        for key, old in value.items():
            if old.__class__ is unchanged_class:
                continue
            problems_before = len(problems)
            new = make_zero() if old is None else handle_item(old, problems)
            if new is not old:
                value[key] = new
            if len(problems) != problems_before:
                prepend_path(problems, problems_before, key)
        return value

    return run
