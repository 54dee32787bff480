"""The etcd client: guarded writes apply exactly once even if responses are lost."""

from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest

from pybernetes.rpc.etcd import kv_pb2
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc
from pybernetes.services.apiserver.storage.etcd import (
    Committed,
    Etcd,
    Refused,
    Transaction,
    prefix_end,
)

Context = grpc.aio.ServicerContext[Any, Any]


class FakeStore(pb_grpc.KVServicer):
    """A fake KV store that can apply a request and then drop the response."""

    def __init__(self) -> None:
        self.revision = 1
        self.data: dict[bytes, kv_pb2.KeyValue] = {}
        self.responses_to_drop = 0
        self.calls = 0

    async def Range(self, request: pb.RangeRequest, context: Context) -> pb.RangeResponse:
        self.calls += 1
        await self._maybe_drop_response(context)
        return self._range(request)

    async def Txn(self, request: pb.TxnRequest, context: Context) -> pb.TxnResponse:
        self.calls += 1
        succeeded = all(
            self._revision(compare.key) == compare.mod_revision for compare in request.compare
        )
        if succeeded:
            self.revision += 1
            for operation in request.success:
                put = operation.request_put
                if operation.HasField("request_put"):
                    self.data[put.key] = kv_pb2.KeyValue(
                        key=put.key, value=put.value, mod_revision=self.revision
                    )
                else:
                    self.data.pop(operation.request_delete_range.key, None)
        await self._maybe_drop_response(context)
        responses = (
            []
            if succeeded
            else [
                pb.ResponseOp(response_range=self._range(operation.request_range))
                for operation in request.failure
            ]
        )
        return pb.TxnResponse(header=self._header(), succeeded=succeeded, responses=responses)

    def _range(self, request: pb.RangeRequest) -> pb.RangeResponse:
        stored = self.data.get(request.key)
        return pb.RangeResponse(header=self._header(), kvs=[stored] if stored else [])

    def _revision(self, key: bytes) -> int:
        stored = self.data.get(key)
        return stored.mod_revision if stored else 0

    def _header(self) -> pb.ResponseHeader:
        return pb.ResponseHeader(revision=self.revision)

    async def _maybe_drop_response(self, context: Context) -> None:
        if self.responses_to_drop:
            self.responses_to_drop -= 1
            await context.abort(grpc.StatusCode.UNAVAILABLE, "etcdserver: leader changed")


@pytest.fixture
async def store() -> AsyncIterator[tuple[FakeStore, Etcd]]:
    fake = FakeStore()
    server = grpc.aio.server()
    pb_grpc.add_KVServicer_to_server(fake, server)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    etcd = Etcd([f"127.0.0.1:{port}"], None)
    yield fake, etcd
    await etcd.close()
    await server.stop(0)


async def test_write_with_a_lost_response_is_not_applied_twice(
    store: tuple[FakeStore, Etcd],
) -> None:
    fake, etcd = store
    fake.responses_to_drop = 1
    result = await etcd.commit(Transaction({"k": 0}, {"k": b"ours"}))
    assert result == Committed(2)
    assert fake.revision == 2
    assert fake.calls == 2


async def test_lost_response_does_not_hide_a_conflict(
    store: tuple[FakeStore, Etcd],
) -> None:
    fake, etcd = store
    await etcd.commit(Transaction({"k": 0}, {"k": b"theirs"}))
    fake.responses_to_drop = 1
    result = await etcd.commit(Transaction({"k": 0}, {"k": b"ours"}))
    assert isinstance(result, Refused)
    stored = result.current["k"]
    assert stored is not None
    assert (stored.value, stored.revision) == (b"theirs", 2)


async def test_delete_with_a_lost_response_is_recognised(store: tuple[FakeStore, Etcd]) -> None:
    fake, etcd = store
    await etcd.commit(Transaction({"k": 0}, {"k": b"x"}))
    fake.responses_to_drop = 1
    result = await etcd.commit(Transaction({"k": 2}, deletes=["k"]))
    assert isinstance(result, Committed)
    assert fake.data == {}


async def test_reads_are_retried(store: tuple[FakeStore, Etcd]) -> None:
    fake, etcd = store
    await etcd.commit(Transaction({"k": 0}, {"k": b"x"}))
    fake.responses_to_drop = 2
    stored = await etcd.get("k")
    assert stored is not None
    assert stored.value == b"x"
    assert await etcd.current_revision() == 2


def test_prefix_end_increments_the_last_byte() -> None:
    assert prefix_end("/registry/pods/") == "/registry/pods0"
