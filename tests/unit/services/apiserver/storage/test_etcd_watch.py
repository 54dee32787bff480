"""etcd watches: abandoned watches, fragments and progress notifications."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from typing import Any

import grpc
import pytest

from pybernetes.machinery.errors import Unavailable
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc
from pybernetes.services.apiserver.storage.etcd import Etcd
from pybernetes.services.apiserver.storage.etcd_watch import EtcdWatch, has_ordered_progress

Context = grpc.aio.ServicerContext[Any, Any]


class SilentStore(pb_grpc.WatchServicer, pb_grpc.MaintenanceServicer):
    """Accepts watches and sends no events."""

    def __init__(self) -> None:
        self.is_watched = asyncio.Event()

    async def Status(self, request: pb.StatusRequest, context: Context) -> pb.StatusResponse:
        return pb.StatusResponse(version="3.5.13")

    async def Watch(
        self, requests: AsyncIterator[pb.WatchRequest], context: Context
    ) -> AsyncIterator[pb.WatchResponse]:
        async for _ in requests:
            yield pb.WatchResponse(created=True)
            self.is_watched.set()


@asynccontextmanager
async def client_of(store: SilentStore) -> AsyncIterator[Etcd]:
    server = grpc.aio.server()
    pb_grpc.add_WatchServicer_to_server(store, server)
    pb_grpc.add_MaintenanceServicer_to_server(store, server)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    etcd = Etcd([f"127.0.0.1:{port}"], None)
    try:
        yield etcd
    finally:
        await etcd.close()
        await server.stop(None)


async def test_abandoned_watch_raises_unavailable() -> None:
    store = SilentStore()
    async with client_of(store) as etcd, asyncio.timeout(10):
        watch = EtcdWatch(etcd, "/registry/", 1)
        first_batch = asyncio.ensure_future(anext(watch.batches()))
        await store.is_watched.wait()
        watch.abandon()
        with pytest.raises(Unavailable, match="timed out"):
            await first_batch


class FragmentingStore(SilentStore):
    """Sends revision 6, which changes three keys, in three fragments."""

    async def Watch(
        self, requests: AsyncIterator[pb.WatchRequest], context: Context
    ) -> AsyncIterator[pb.WatchResponse]:
        async for request in requests:
            assert request.create_request.fragment
            for revisions, is_last in (((5, 6), False), ((6,), False), ((6, 7), True)):
                events = [
                    {"kv": {"key": b"/registry/a", "mod_revision": each}} for each in revisions
                ]
                yield pb.WatchResponse(header={"revision": 9}, events=events, fragment=not is_last)


async def test_a_revision_that_spans_fragments_is_delivered_whole() -> None:
    async with (
        client_of(FragmentingStore()) as etcd,
        aclosing(EtcdWatch(etcd, "/registry/", 1).batches()) as batches,
    ):
        received = [await anext(batches), await anext(batches)]
    revisions = [
        ([change.revision for change in batch.changes], batch.revision) for batch in received
    ]
    assert revisions == [([5], 5), ([6, 6, 6, 7], 7)]


async def test_a_revision_from_before_the_start_ends_the_watch() -> None:
    async with client_of(FragmentingStore()) as etcd:
        with pytest.raises(Unavailable, match="sent revision 5 after 5"):
            await anext(EtcdWatch(etcd, "/registry/", 6).batches())


@pytest.mark.parametrize(
    ("version", "is_ordered"),
    [
        ((), False),
        ((3, 3, 99), False),
        ((3, 4, 23), False),
        ((3, 4, 31), True),
        ((3, 5, 0), False),
        ((3, 5, 12), False),
        ((3, 5, 13), True),
        ((3, 6, 0), True),
        ((4, 0), True),
    ],
)
def test_progress_notifications_are_trusted_only_on_supported_etcd_versions(
    version: tuple[int, ...], is_ordered: bool
) -> None:
    assert has_ordered_progress(version) is is_ordered
