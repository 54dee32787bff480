"""A watcher that reads late gets every event, in order, in fewer responses."""

import pytest

from pybernetes.component.rpc.channel import dial
from pybernetes.component.rpc.transports import VARIABLE, Pair
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc
from pybernetes.services.store.keyspace.watching import FRAGMENT_BYTES
from tests.support.local_store import local_store

WRITES = 200
VALUE = bytes(16 << 10)
"""All writes together exceed the flow-control window, but not the stream's outbox."""


@pytest.mark.core
@pytest.mark.parametrize("transport", Pair)
async def test_waiting_events_are_merged(tmp_path, monkeypatch, transport):
    monkeypatch.setenv(VARIABLE, transport)
    with local_store(tmp_path, members=1) as store:
        async with dial(store.members[0].listen, None) as channel:
            watch = pb_grpc.WatchStub(channel).Watch()
            await watch.write(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"key")))
            assert (await watch.read()).created
            put = pb_grpc.KVStub(channel).Put
            request = pb.PutRequest(key=b"key", value=VALUE)
            written = [(await put(request)).header.revision for _ in range(WRITES)]

            received = []
            response_sizes = []
            while len(received) < WRITES:
                response = await watch.read()
                received += [event.kv.mod_revision for event in response.events]
                response_sizes.append(response.ByteSize())
                assert response.header.revision == received[-1]
    assert received == written
    assert FRAGMENT_BYTES / 2 < max(response_sizes) <= FRAGMENT_BYTES
