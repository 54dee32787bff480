"""Encodes a list as a gRPC message, and ends a page where a client's default limit requires it.

The reader cannot know where that is. The size of an object depends on its encoding, on its API
version and on the defaults that it gains when it is read.
"""

from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.schema.scheme import ResourceType

from ..reading.reader import Listed
from .payloads import Payload

PAGE_BYTES_MAX = 4 << 20
"""The largest message that gRPC clients accept by default."""

# Upper bounds of what a message has besides its objects, in the typed services too.
_ITEM_FRAME_BYTES = 6
"""An item's tag and length."""
_METADATA_BYTES = 4096
"""The list's metadata, unless the key in its continue token is longer than a DNS name allows."""
_TOKEN_BYTES_PER_CHARACTER = 8
"""A character of that key, escaped in JSON and then in base64."""


def list_reply(
    listed: Listed, payload: Payload, served: ResourceType, *, is_paged: bool
) -> pb.ListReply:
    """Return the reply to a list. A page exceeds PAGE_BYTES_MAX only if its one object does."""
    if is_paged:
        items = _encode_items_that_fit(listed, payload, served)
        listed = listed.first(len(items))
    else:
        items = [payload.of_entry(entry, served) for entry in listed.items]
    reply = pb.ListReply(
        items=items,
        resource_version=str(listed.revision),
        remaining_item_count=listed.remaining or 0,
    )
    setattr(reply, "continue", listed.continue_)
    return reply


def _encode_items_that_fit(listed: Listed, payload: Payload, served: ResourceType) -> list[bytes]:
    items: list[bytes] = []
    bytes_left = PAGE_BYTES_MAX - _METADATA_BYTES
    for entry in listed.items:
        item = payload.of_entry(entry, served)
        bytes_left -= _ITEM_FRAME_BYTES + len(item)
        if bytes_left < _TOKEN_BYTES_PER_CHARACTER * len(entry.key) and items:
            break
        items.append(item)
    return items
