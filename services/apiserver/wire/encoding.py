"""Encodes stored objects for responses, as JSON or protobuf.

Each class here implements the protocol `Encoding`.
"""

from functools import cache
from typing import Final

from pybernetes.formats import go_marshal
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema import nulls, opaque, wire
from pybernetes.schema.scheme import ResourceType

from ..core.custom.kind import CustomResource
from ..core.watching.entry import Encoding, Entry
from ..core.writing import versions


class StoredJson:
    """JSON, as it is stored."""

    separator = b","

    def encode_item(self, entry: Entry) -> bytes:
        return entry.raw


@dataclass(frozen=True, slots=True)
class ServedJson:
    """JSON in an API version that may differ from the stored one."""

    served: ResourceType

    @property
    def separator(self) -> bytes:
        return b","

    def encode_item(self, entry: Entry) -> bytes:
        return versions.json_of(entry, self.served)


STORED_JSON: Final = StoredJson()


def json_encoding(served: ResourceType) -> Encoding:
    """Return the JSON encoding of a served resource."""
    return STORED_JSON if versions.is_as_stored(served) else ServedJson(served)


def rest_json_of(entry: Entry, served: ResourceType) -> bytes:
    """Return `rest_json` of an object in the served version. The result is cached."""
    if not nulls.has_nulls(served.type):
        return versions.json_of(entry, served)
    return entry.form(
        served.resource.api_version + " with nulls",
        lambda raw: rest_json(versions.written(raw, served), served),
    )


def rest_json(raw: bytes, served: ResourceType) -> bytes:
    """Add the nulls that Kubernetes' JSON has for some unset fields, and that are not stored.

    Opaque values are stored as they were sent, and lose their white space here.
    """
    if opaque.occurs_in(served.type):
        raw = go_marshal.compact(raw)
    # The watch verb marks a stored resource, whose empty lists may also have to become nulls.
    return nulls.in_json(served.type, raw, is_stored="watch" in served.verbs)


class JsonItems:
    """JSON of a built-in resource in REST lists, whose items have no kind and apiVersion."""

    separator = b","

    def __init__(self, served: ResourceType) -> None:
        resource = served.resource
        self._served = served
        self._type_meta_prefix = (
            f'{{"kind":"{resource.kind}","apiVersion":"{resource.api_version}",'.encode()
        )

    def encode_item(self, entry: Entry) -> bytes:
        """Return an object's JSON without kind and apiVersion, which are always its first keys.

        Not cached.
        """
        raw = rest_json_of(entry, self._served)
        return (
            raw.replace(self._type_meta_prefix, b"{", 1)
            if raw.startswith(self._type_meta_prefix)
            else raw
        )


_built_in_items = cache(JsonItems)


def json_items_encoding(served: ResourceType) -> Encoding:
    """Return the JSON encoding for the items of a REST list."""
    return json_encoding(served) if isinstance(served, CustomResource) else _built_in_items(served)


class Protobuf:
    """Kubernetes' protobuf encoding in a served version; list items are length-prefixed."""

    separator = b""

    def __init__(self, served: ResourceType) -> None:
        self._served = served
        self._cache_key = f"{served.resource.api_version} protobuf"

    def message(self, entry: Entry) -> bytes:
        """Return an object's bare protobuf message."""
        return entry.form(self._cache_key, self._encode)

    def encode_item(self, entry: Entry) -> bytes:
        """Return an object encoded as a list item."""
        return wire.list_item(self.message(entry))

    def body(self, entry: Entry) -> bytes:
        """Return one object's response body: its message, wrapped with its kind and version."""
        resource = self._served.resource
        return wire.wrap(resource.api_version, resource.kind, self.message(entry))

    def _encode(self, raw: bytes) -> bytes:
        tree = opaque.loads(self._served.type, versions.written(raw, self._served))
        return wire.encode(self._served.type, tree)


@cache
def protobuf_encoding(served: ResourceType) -> Protobuf:
    """Return the protobuf encoding of a built-in resource; custom resources have none."""
    return Protobuf(served)
