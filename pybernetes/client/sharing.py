"""Decodes objects for caches, sharing identical parts between them to save memory.

The pods of one workload differ in name, node and status, but their containers and volumes are the
same bytes, which are decoded once for all of them. Half of an unshared pod is its managedFields.
With sharing and without managedFields, a pod takes 2.5 KB instead of 25.

Decoding has two steps. First, msgspec decodes the JSON into an intermediate TypedDict, in which
each part (a field value that is likely to repeat) stays raw JSON. Then a converter builds the
Struct, and looks each part up by its bytes, so that equal parts become one Python object.
"""

from collections.abc import Callable, Mapping
from datetime import datetime
from sys import intern
from types import UnionType
from typing import Any, Final, TypedDict, get_args, get_origin

import msgspec
from msgspec.structs import force_setattr

from .kinds import Kind

SHARED_AFTER: Final = 100
"""Sharing starts when a cache has this many objects, and stops below half as many."""

REMEMBERED_BYTES_PER_OBJECT: Final = 1 << 10
"""How many bytes of parts make up one generation, for each object in the informer's cache.

Once that many have been remembered, a new generation starts. A part that is not used for a whole
generation is forgotten.
"""
REMEMBERED_BYTES_MAX: Final = 1 << 20
PART_BYTES_MAX: Final = 16 << 10
PART_OVERHEAD_BYTES: Final = 100

_MANAGED_FIELDS: Final = "managed_fields"
_UNINTERNED_FIELDS: Final = frozenset(
    {"uid", "resource_version", "container_id", "pod_ip", "message"}
)
"""String fields that rarely repeat, so they are not interned."""

Converter = Callable[[Any], Any]
"""A function that turns an intermediate value into the value of a Struct's field."""


class CacheDecoder[T: Kind]:
    """Decodes the objects of one kind. They share parts, so they must not be modified."""

    def __init__(self, kind: type[T], *, managed_fields: bool) -> None:
        self.object_count = 0
        """The number of objects in the informer's cache.

        This is an estimate: each decode adds one, and the informer resets it to the true number.
        """
        self._kind = kind
        self._keeps_managed_fields = managed_fields
        self._plain_decoder = msgspec.json.Decoder(kind)
        self._sharing_decode: Callable[[bytes], T] | None = None
        """The decoder that shares parts; None while sharing is off."""

    def decode(self, raw: bytes) -> T:
        """Return an object. Raises msgspec.DecodeError."""
        self.object_count += 1
        if self.object_count < SHARED_AFTER // 2:
            self._sharing_decode = None
        elif self._sharing_decode is not None:
            return self._sharing_decode(raw)
        elif self.object_count >= SHARED_AFTER:  # sharing starts with the next object
            self._sharing_decode = sharing(
                self._kind,
                managed_fields=self._keeps_managed_fields,
                object_count=lambda: self.object_count,
            )
        obj = self._plain_decoder.decode(raw)
        metadata: Any = obj.metadata
        managed_fields = getattr(metadata, _MANAGED_FIELDS, ())
        if managed_fields and not self._keeps_managed_fields:
            force_setattr(metadata, _MANAGED_FIELDS, ())
        return obj


def sharing[T: Kind](
    kind: type[T], *, managed_fields: bool, object_count: Callable[[], int]
) -> Callable[[bytes], T]:
    """Return a decoder whose objects share equal parts. `object_count` gives the cache's size."""
    parts = _PartCaches(
        omitted_field=None if managed_fields else _MANAGED_FIELDS, object_count=object_count
    )
    intermediate, convert = _plan_struct(kind, parts, is_top_level=True)
    decode = msgspec.json.Decoder(intermediate).decode
    return lambda raw: convert(decode(raw))


class _PartCaches:
    """The caches of decoded parts, one per type, with a shared size limit."""

    def __init__(self, omitted_field: str | None, object_count: Callable[[], int]) -> None:
        self.omitted_field = omitted_field
        self._by_type: dict[Any, _PartCache] = {}
        self._object_count = object_count
        self._generation_bytes = 0

    def of(self, type_: Any) -> _PartCache:
        if type_ not in self._by_type:
            self._by_type[type_] = _PartCache(type_, self._on_new_entry)
        return self._by_type[type_]

    def _on_new_entry(self, size: int) -> None:
        """Count the bytes of a new entry, and start a new generation at the limit."""
        self._generation_bytes += size
        limit_bytes = min(REMEMBERED_BYTES_PER_OBJECT * self._object_count(), REMEMBERED_BYTES_MAX)
        if self._generation_bytes > limit_bytes:
            self._generation_bytes = 0
            for part in self._by_type.values():
                part.start_generation()


class _PartCache:
    """A two-generation cache from JSON bytes to decoded values of one type."""

    def __init__(self, type_: Any, on_new_entry: Callable[[int], None]) -> None:
        """`on_new_entry` is called with the size in bytes of each new entry."""
        self._decode = msgspec.json.Decoder(type_).decode
        self._on_new_entry = on_new_entry
        self._current_generation: dict[bytes, Any] = {}
        self._previous_generation: dict[bytes, Any] = {}

    def start_generation(self) -> None:
        """Evict the entries that were not used since the previous call."""
        self._previous_generation = self._current_generation
        self._current_generation = {}

    def decode(self, raw: msgspec.Raw) -> Any:
        """Decode JSON, reusing the cached object for equal bytes."""
        key = bytes(raw)
        value = self._current_generation.get(key)
        if value is None:
            value = self._previous_generation.get(key) or self._decode(key)
            if len(key) <= PART_BYTES_MAX:
                self._current_generation[key] = value
                self._on_new_entry(len(key) + PART_OVERHEAD_BYTES)
        return value


def _plan_struct(
    type_: Any, parts: _PartCaches, *, is_top_level: bool = False
) -> tuple[Any, Converter]:
    """Return the intermediate type to decode a Struct into, and the converter to the Struct.

    The Struct fields of a top-level object, such as its spec, are never shared as a whole.
    """
    fields = [field for field in msgspec.structs.fields(type_) if field.name != parts.omitted_field]
    intermediate: dict[str, Any] = {}
    converters: dict[str, tuple[str, Converter | None]] = {}
    for field in fields:
        field_type, convert = _plan_field(field, parts, is_top_level=is_top_level)
        intermediate[field.encode_name] = field_type
        converters[field.encode_name] = field.name, convert
    # Objects that lack a map all share one empty dict for it.
    empty_maps: dict[str, Any] = {
        field.name: {} for field in fields if field.default_factory is dict
    }

    def build(decoded: Mapping[str, Any]) -> Any:
        arguments = {**empty_maps}
        for key, value in decoded.items():
            name, convert = converters[key]
            arguments[name] = value if convert is None else convert(value)
        return type_(**arguments)

    return TypedDict(type_.__name__, intermediate, total=False), build  # type: ignore[operator]


def _plan_field(
    field: msgspec.structs.FieldInfo, parts: _PartCaches, *, is_top_level: bool
) -> tuple[Any, Converter | None]:
    """Return a field's intermediate type and its converter; None if it needs no conversion."""
    type_ = field.type
    inner = _without_none(field.type)
    if inner in (int, bool, float):
        return type_, None
    if type_ is str:
        return str, None if field.name in _UNINTERNED_FIELDS else intern
    # A Struct that rarely repeats as a whole is taken apart, so that its fields can be shared.
    if _is_struct(inner) and (is_top_level or _rarely_repeats(inner)):
        intermediate, convert = _plan_struct(inner, parts)
        if inner is type_:
            return intermediate, convert
        return intermediate | None, lambda decoded: None if decoded is None else convert(decoded)
    # A `tuple[Item, ...]` of such Structs is taken apart too. Everything else is shared whole.
    if get_origin(type_) is tuple and _rarely_repeats(get_args(type_)[0]):
        intermediate, convert = _plan_struct(get_args(type_)[0], parts)
        return list[intermediate], lambda decoded: tuple(map(convert, decoded))  # type: ignore[valid-type]
    return msgspec.Raw, parts.of(type_).decode


def _without_none(type_: Any) -> Any:
    """Return X for `X | None`."""
    inner = [option for option in get_args(type_) if option is not type(None)]
    return inner[0] if isinstance(type_, UnionType) and len(inner) == 1 else type_


def _is_struct(type_: Any) -> bool:
    return isinstance(type_, type) and issubclass(type_, msgspec.Struct)


def _rarely_repeats(type_: Any, ancestors: tuple[Any, ...] = ()) -> bool:
    """Whether values of this type rarely repeat across objects because they hold timestamps.

    `ancestors` are the enclosing types, which end the search in a recursive type.
    """
    if not _is_struct(type_) or type_ in ancestors:
        return type_ is datetime
    return any(
        _rarely_repeats(_without_none(field.type), (*ancestors, type_))
        for field in msgspec.structs.fields(type_)
        if field.name != "metadata"  # a template repeats, although its metadata has time fields
    )
