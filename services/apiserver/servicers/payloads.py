"""The encodings of objects over gRPC: JSON, Kubernetes' protobuf, or metadata only."""

from collections.abc import Mapping
from typing import Final, Protocol

import msgspec

from pybernetes.machinery.errors import BadRequest, NotAcceptable
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.schema.scheme import ResourceType

from ..core.watching.entry import Entry
from ..reading.watching import Bookmark, WatchItem, raw_of
from ..targets import Target
from ..wire import protobuf
from ..wire.decode import JSON_TYPE
from ..wire.encoding import json_encoding, protobuf_encoding


class Payload(Protocol):
    """One object encoding."""

    media_type: str

    def of_json(self, raw: bytes) -> bytes:
        """Encode an object from its JSON."""
        ...

    def of_entry(self, entry: Entry, served: ResourceType) -> bytes:
        """Encode a cache entry in the served version."""
        ...

    def of_event(self, item: WatchItem, served: ResourceType) -> bytes:
        """Encode the object of a watch event."""
        ...


class _Json:
    media_type = JSON_TYPE

    def of_json(self, raw: bytes) -> bytes:
        return raw

    def of_entry(self, entry: Entry, served: ResourceType) -> bytes:
        return json_encoding(served).encode_item(entry)

    def of_event(self, item: WatchItem, served: ResourceType) -> bytes:
        return raw_of(item, served)


class _MetadataFields(msgspec.Struct, rename="camel", gc=False):
    kind: str
    api_version: str
    metadata: msgspec.Raw


class _Metadata(_Json):
    """JSON with only kind, apiVersion and metadata: decoding drops the other fields."""

    _decoder = msgspec.json.Decoder(_MetadataFields)

    def of_entry(self, entry: Entry, served: ResourceType) -> bytes:
        return msgspec.json.encode(self._decoder.decode(super().of_entry(entry, served)))

    def of_event(self, item: WatchItem, served: ResourceType) -> bytes:
        return msgspec.json.encode(self._decoder.decode(super().of_event(item, served)))


class _Protobuf:
    media_type = protobuf.MEDIA_TYPE

    def of_json(self, raw: bytes) -> bytes:
        body = protobuf.encode_json(raw)
        assert body is not None  # every response kind has a protobuf message
        return body

    def of_entry(self, entry: Entry, served: ResourceType) -> bytes:
        return protobuf_encoding(served).body(entry)

    def of_event(self, item: WatchItem, served: ResourceType) -> bytes:
        if isinstance(item, Bookmark):
            return self.of_json(raw_of(item, served))
        return self.of_entry(item.entry, served)


_PAYLOADS: Final[Mapping[int, Payload]] = {
    pb.PAYLOAD_JSON: _Json(),
    pb.PAYLOAD_PROTOBUF: _Protobuf(),
    pb.PAYLOAD_METADATA: _Metadata(),
}


def payload_of(requested: int, target: Target | None = None) -> Payload:
    """Return the requested payload encoding. Raises BadRequest, NotAcceptable."""
    if requested == pb.PAYLOAD_PROTOBUF and target is not None and not target.has_protobuf:
        raise NotAcceptable("custom resources have no protobuf encoding: use PAYLOAD_JSON")
    payload = _PAYLOADS.get(requested)
    if payload is None:
        raise BadRequest(f"payload: Unsupported value: {requested}: supported values: 0, 1, 2")
    return payload
