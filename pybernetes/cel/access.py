"""Field, key and index access on JSON trees, converting each value to its CEL type."""

from base64 import b64decode
from binascii import Error as NotBase64
from collections.abc import Callable, Mapping
from operator import itemgetter
from typing import Any, Final

from .equality import has_key
from .errors import EvaluationError
from .times import parse_duration, parse_timestamp
from .types import CelType, optional_of
from .values import NONE, Optional

Frame = list[Any]
"""The state of one evaluation: the remaining cost budget, then one slot for each variable."""
Run = Callable[[Frame], Any]
"""A compiled expression: a closure that computes its value from a frame."""


def _double(value: Any) -> Any:
    return float(value) if type(value) is int else value


def _timestamp(value: Any) -> Any:
    return parse_timestamp(value) if type(value) is str else value


def _duration(value: Any) -> Any:
    return parse_duration(value) if type(value) is str else value


def _bytes(value: Any) -> Any:
    if type(value) is not str:
        return value
    try:
        return b64decode(value, validate=True)
    except NotBase64:
        raise EvaluationError("invalid data, expected base64") from None


CONVERTERS: Final[dict[str, Callable[[Any], Any]]] = {
    "double": _double,
    "timestamp": _timestamp,
    "duration": _duration,
    "bytes": _bytes,
}
"""Converters from JSON values to CEL values by type kind; CEL values pass through."""


def converter_for(cel_type: CelType) -> Callable[[Any], Any] | None:
    """Return a converter from JSON for a type, including list and map items; None if unneeded.

    An object needs none: its fields are converted when they are read. So, unlike in Kubernetes,
    objects are compared as JSON.
    """
    if cel_type.kind in CONVERTERS:
        return CONVERTERS[cel_type.kind]
    if cel_type.kind not in ("list", "map"):
        return None
    # The type of a list's items, or of a map's values.
    convert = converter_for(cel_type.parameters[-1])
    if convert is None:
        return None
    if cel_type.kind == "list":
        return lambda items: [convert(item) for item in items]
    return lambda entries: {key: convert(value) for key, value in entries.items()}


def no_such_key_error(key: Any) -> EvaluationError:
    """Return the error for a key that a map or an object lacks."""
    return EvaluationError(f"no such key: {key}")


def _reject_null(obj: Any, key: str) -> None:
    """Raise "no such key" for a field that was read as None, unless None is its real value.

    In a plain dict, which is JSON, a null counts as absent. In other mappings it is a value.
    """
    if type(obj) is dict or key not in obj:
        raise no_such_key_error(key)


def field(run: Run, key: str, slot: int | None) -> Run:
    """Return a closure that reads a field of an object.

    `run` computes the object. If the object is a variable, `slot` is its index in the frame, and
    the closure reads it from there, which is faster than calling `run`.
    """
    if slot is not None:

        def of_variable(frame: Frame) -> Any:
            value = frame[slot].get(key)
            if value is None:
                _reject_null(frame[slot], key)
            return value

        return of_variable

    def of_value(frame: Frame) -> Any:
        obj = run(frame)
        value = obj.get(key)
        if value is None:
            _reject_null(obj, key)
        return value

    return of_value


def item(value: Any, key: Any) -> Any:
    """Return the element of a list or a map at an index or a key."""
    if isinstance(value, Mapping):
        if type(key) is str:
            try:
                return value[key]
            except KeyError:
                raise no_such_key_error(key) from None
        # `has_key` compares as CEL does. Python's `in` would take True for the key 1.
        if has_key(value, key):
            return value[key]
        raise no_such_key_error(key)
    if type(value) is list:
        if type(key) is float and key.is_integer():
            key = int(key)
        if type(key) is bool or not isinstance(key, int):
            raise EvaluationError(f"unsupported index type '{type(key).__name__}' in list")
        if 0 <= key < len(value):
            return value[key]
        raise EvaluationError(f"index out of bounds: {key}")
    if type(value) is Optional:
        return optional_item(value, key)
    raise EvaluationError("no such overload")


def optional_item(value: Any, key: Any) -> Optional:
    """Optional indexing, `a[?b]` and `a.?b`: return the item, or optional.none()."""
    if type(value) is Optional:
        if not value.present:
            return NONE
        value = value.value
    if isinstance(value, Mapping):
        if type(key) is not str:
            return Optional(value[key]) if has_key(value, key) else NONE
        try:
            return Optional(value[key])  # the mapping may compute its values on access
        except KeyError:
            return NONE
    if type(value) is list:
        if type(key) is float and key.is_integer():
            key = int(key)
        if type(key) is bool or not isinstance(key, int):
            raise EvaluationError("no such overload")
        return Optional(value[key]) if 0 <= key < len(value) else NONE
    raise EvaluationError("no such overload")


def has(value: Any, key: str, *, of_object: bool) -> bool:
    """Return whether a map has a key, or an object has a non-null field."""
    if type(value) is Optional:
        return value.present and has(value.value, key, of_object=of_object)
    if isinstance(value, Mapping):
        return value.get(key) is not None if of_object else key in value
    raise EvaluationError("no such overload")


def variable(slot: int, cel_type: CelType) -> Run:
    """Return a closure that reads a variable."""
    convert = CONVERTERS.get(cel_type.kind)
    if convert is None:
        return itemgetter(slot)
    return lambda frame: convert(frame[slot])


def with_conversion(run: Run, cel_type: CelType) -> Run:
    """Wrap a closure to convert its JSON result to the CEL type."""
    convert = CONVERTERS.get(cel_type.kind)
    if convert is None:
        return run
    return lambda frame: convert(run(frame))


def with_optional_conversion(run: Run, cel_type: CelType) -> Run:
    """Wrap a closure that reads an optional value. If it is absent, the last step is free."""
    convert = CONVERTERS.get(cel_type.parameters[0].kind) if cel_type.kind == "optional" else None

    def converted(frame: Frame) -> Optional:
        option: Optional = run(frame)
        if not option.present:
            frame[0] += 1  # refund the step, which was charged up front
        elif convert:
            return Optional(convert(option.value))
        return option

    return converted


def entry_reader(run: Run, key: str) -> Run:
    """Return the closure for `a.key`, where `a` is not known to be an object."""

    def read(frame: Frame) -> Any:
        value = run(frame)
        if type(value) is dict:
            try:
                return value[key]
            except KeyError:
                raise no_such_key_error(key) from None
        return item(value, key)

    return read


def optional_field(run: Run, key: str, operand_type: CelType, field_type: CelType) -> Run:
    """Return the closure for `a.?key`. An object's field that is null counts as absent."""
    if operand_type.kind != "object":
        return with_optional_conversion(
            lambda frame: optional_item(run(frame), key), optional_of(field_type)
        )

    def read(frame: Frame) -> Optional:
        option = optional_item(run(frame), key)
        return NONE if option.value is None else option

    return with_optional_conversion(read, optional_of(field_type))
