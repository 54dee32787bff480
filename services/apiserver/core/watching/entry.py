"""A cache entry: one object at one revision, with its bytes and its selectable fields.

The JSON is built once per change and shared by all lists and watchers. Labels and fields are parsed
lazily, when a selector needs them.
"""

from collections.abc import Callable, Mapping
from sys import intern
from typing import Final, Protocol

import msgspec
import orjson

from pybernetes.machinery.resource import Json
from pybernetes.primitives.trimmed import trimmed
from pybernetes.schema import opaque

_METADATA_START: Final = b'"metadata":{'
_VERSION_START: Final = b'"resourceVersion":"'

FieldsOf = Callable[[Json], Mapping[str, str]]
"""Extracts an object's selectable fields."""


class _Labels(msgspec.Struct, gc=False):
    labels: dict[str, str] | None = None


class _Labelled(msgspec.Struct, gc=False):
    metadata: _Labels


_LABELS_DECODER: Final = msgspec.json.Decoder(_Labelled)
"""Decodes only an object's labels, which is several times faster than a full parse."""


class Encoding(Protocol):
    """A wire encoding of objects: JSON in some API version, or protobuf."""

    @property
    def separator(self) -> bytes:
        """The bytes between two items of a list."""
        ...

    def encode_item(self, entry: Entry) -> bytes:
        """Encode an object as a list item."""
        ...


class Entry:
    """One object at one revision."""

    __slots__ = (
        "_fields",
        "_fields_of",
        "_forms",
        "_labels",
        "key",
        "name",
        "namespace",
        "raw",
        "revision",
        "written_at",
    )

    def __init__(
        self, key: str, namespace: str, raw: bytes, revision: int, fields_of: FieldsOf
    ) -> None:
        self.key: Final = key
        self.namespace: Final = namespace
        """Empty for cluster-scoped objects."""
        self.name: Final = key[key.rfind("/") + 1 :]
        self.raw: Final = raw
        """The object's JSON, including its resourceVersion."""
        self.revision: Final = revision
        self.written_at = revision
        """The revision that wrote the object; earlier than `revision` in a DELETED event."""
        self._fields_of = fields_of
        self._labels: Mapping[str, str] | None = None
        self._fields: Mapping[str, str] | None = None
        self._forms: dict[str, bytes] | None = None

    @property
    def labels(self) -> Mapping[str, str]:
        """The object's labels, parsed on first use."""
        if self._labels is None:
            labels = _LABELS_DECODER.decode(self.raw).metadata.labels or {}
            self._labels = {intern(name): intern(value) for name, value in labels.items()}
        return self._labels

    @property
    def fields(self) -> Mapping[str, str]:
        """The non-empty selectable fields, parsed on first use."""
        if self._fields is None:
            fields = self._fields_of(orjson.loads(self.raw))
            self._fields = {name: intern(value) for name, value in fields.items() if value}
        return self._fields

    def tree(self) -> Json:
        """Return a fresh copy of the object, which the caller may modify."""
        decoded: Json = orjson.loads(self.raw)
        return decoded

    def form(self, name: str, make: Callable[[bytes], bytes]) -> bytes:
        """Return the object in another encoding.

        `make` converts its JSON; `name` is the cache key.
        """
        forms = self._forms
        if forms is None:
            forms = self._forms = {}
        encoded = forms.get(name)
        if encoded is None:
            encoded = make(self.raw)
            if encoded is not self.raw:
                encoded = trimmed(encoded)
            forms[name] = encoded
        return encoded

    def bare(self) -> Entry:
        """Return a copy without the cached labels, fields and encodings."""
        return Entry(self.key, self.namespace, self.raw, self.revision, self._fields_of)

    def at(self, revision: int) -> Entry:
        """Return the same object with a later resourceVersion."""
        raw = with_version(without_version(self.raw), revision)
        later = Entry(self.key, self.namespace, raw, revision, self._fields_of)
        later.written_at = self.written_at
        return later


def value_of(tree: Json) -> bytes:
    """Encode an object for the store: without resourceVersion, and with metadata near the start."""
    # The first three keys fix the order, so that `with_version` finds the object's own `metadata`
    # before a nested one, such as a pod template's.
    value = {"kind": tree["kind"], "apiVersion": tree["apiVersion"], "metadata": None, **tree}
    value["metadata"] = dict(tree["metadata"])
    value["metadata"].pop("resourceVersion", None)
    return opaque.dumps(value)


def with_version(value: bytes, revision: int) -> bytes:
    """Return an object's JSON with its resourceVersion, which the store does not hold.

    To avoid parsing, it is spliced in as the first member of `metadata`.
    """
    offset = value.find(_METADATA_START)
    if offset < 0:  # the JSON is not compact, or has no metadata
        tree: Json = orjson.loads(value)
        tree["metadata"] = {"resourceVersion": str(revision), **(tree.get("metadata") or {})}
        return orjson.dumps(tree)
    offset += len(_METADATA_START)
    comma = b"" if value[offset : offset + 1] == b"}" else b","
    return b'%b%b%d"%b%b' % (value[:offset], _VERSION_START, revision, comma, value[offset:])


def without_version(raw: bytes) -> bytes:
    """Undo `with_version`."""
    offset = raw.find(_METADATA_START) + len(_METADATA_START)
    assert raw.startswith(_VERSION_START, offset)
    end = raw.index(b'"', offset + len(_VERSION_START)) + 1
    if raw[end : end + 1] == b",":
        end += 1
    return raw[:offset] + raw[end:]
