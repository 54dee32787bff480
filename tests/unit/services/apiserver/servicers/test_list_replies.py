"""Pages of computed resources, which no reader cuts, fit a gRPC message too."""

from collections.abc import Sequence

import orjson
import pytest

from pybernetes.machinery.resource import Json
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.schema import scheme as schemes
from pybernetes.services.apiserver.core.served_resources import ServedResources
from pybernetes.services.apiserver.core.watching.selection import Selection
from pybernetes.services.apiserver.reading.computed import Computed
from pybernetes.services.apiserver.reading.reader import ListOptions
from pybernetes.services.apiserver.servicers.list_replies import PAGE_BYTES_MAX, list_reply
from pybernetes.services.apiserver.servicers.payloads import payload_of

MIB = 1 << 20


@pytest.mark.parametrize(
    ("sizes", "name_length", "page_lengths"),
    [
        ([MIB] * 7, 1, [3, 3, 1]),
        ([1, 5 * MIB, 1], 1, [1, 1, 1]),  # an object that is too large is sent alone
        ([MIB - 62_000] * 5, 60_000, [3, 2]),  # the continue token needs room too
    ],
)
async def test_pages_hold_every_object_once(
    sizes: list[int], name_length: int, page_lengths: list[int]
) -> None:
    names = [str(number) * name_length for number in range(len(sizes))]

    async def compute(_: Selection) -> Sequence[Json]:
        return [
            {"metadata": {"name": name}, "conditions": [{"message": "x" * size}]}
            for name, size in zip(names, sizes, strict=True)
        ]

    served = ServedResources(schemes.load()).find("", "v1", "componentstatuses")
    reader = Computed({("", "componentstatuses"): compute})
    pages: list[list[str]] = []
    token = ""
    while token or not pages:
        options = ListOptions(limit=500, continue_=token, message_bytes=64 * MIB)
        listed = await reader.list(served, Selection(), options)
        reply = list_reply(listed, payload_of(pb.PAYLOAD_JSON), served, is_paged=True)
        assert reply.ByteSize() <= PAGE_BYTES_MAX or len(reply.items) == 1
        pages.append([orjson.loads(item)["metadata"]["name"] for item in reply.items])
        token = getattr(reply, "continue")
    assert [len(page) for page in pages] == page_lengths
    assert [name for page in pages for name in page] == names
