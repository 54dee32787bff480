"""The response encodings of a resource's objects; each is computed once per object and shared."""

from functools import cache
from typing import Final

import orjson

from pybernetes.machinery.dataclass import dataclass
from pybernetes.schema import wire
from pybernetes.schema.scheme import ResourceType

from ..core.custom.kind import CustomResource
from ..core.watching.entry import Encoding, Entry
from ..core.writing import versions


class StoredJson:
    """JSON, as it is stored."""

    separator = b","

    def of(self, entry: Entry) -> bytes:
        """Return the bytes at hand."""
        return entry.raw


@dataclass(frozen=True, slots=True)
class ServedJson:
    """JSON as it is served where that may differ: lists remember it by the resource."""

    served: ResourceType

    @property
    def separator(self) -> bytes:
        """As in all JSON."""
        return b","

    def of(self, entry: Entry) -> bytes:
        """Return the object as the resource has it."""
        return versions.json_of(entry, self.served)


STORED_JSON: Final = StoredJson()


def json_of(served: ResourceType) -> Encoding:
    """Return JSON as a resource serves it."""
    return STORED_JSON if versions.is_as_stored(served) else ServedJson(served)


class JsonItems:
    """JSON of a built-in resource in REST lists, whose items have no kind and apiVersion."""

    separator = b","

    def __init__(self, served: ResourceType) -> None:
        resource = served.resource
        self._whole = json_of(served).of
        self._head = f'{{"kind":"{resource.kind}","apiVersion":"{resource.api_version}",'.encode()

    def of(self, entry: Entry) -> bytes:
        """Return an object without the two fields that `value_of` puts first; it is not kept."""
        raw = self._whole(entry)
        return raw.replace(self._head, b"{", 1) if raw.startswith(self._head) else raw


_built_in_items = cache(JsonItems)


def json_items_of(served: ResourceType) -> Encoding:
    """Return JSON as the items of a REST list have it."""
    return json_of(served) if isinstance(served, CustomResource) else _built_in_items(served)


class Protobuf:
    """Kubernetes' protobuf messages, in the version of a resource; in lists behind their length."""

    separator = b""

    def __init__(self, served: ResourceType) -> None:
        self._served = served
        self._name = f"{served.resource.api_version} protobuf"

    def message(self, entry: Entry) -> bytes:
        """Return an object's message."""
        return entry.form(self._name, self._made)

    def of(self, entry: Entry) -> bytes:
        """Return an object as a list has it."""
        return wire.list_item(self.message(entry))

    def body(self, entry: Entry) -> bytes:
        """Return an object in its envelope."""
        resource = self._served.resource
        return wire.wrap(resource.api_version, resource.kind, self.message(entry))

    def _made(self, raw: bytes) -> bytes:
        tree = orjson.loads(versions.written(raw, self._served))
        return wire.encode(self._served.type, tree)


@cache
def protobuf_of(served: ResourceType) -> Protobuf:
    """Return protobuf in the version of a built-in resource; others have none."""
    return Protobuf(served)
