"""One message of Objects.Watch carries the events that are waiting, if the client allows it."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing

import grpc
import orjson
import pytest

from pybernetes.api.core_v1 import ConfigMap
from pybernetes.client import calls
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.rpc.channel import dial
from pybernetes.component.rpc.transports import VARIABLE
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.rpc.objects.v1_pb2_grpc import ObjectsStub
from pybernetes.services.apiserver.servicers.watch_messages import BATCH_BYTES_MAX, watch_messages
from tests.support.apiserver_process import ADMIN, ApiServerProcess, running_apiserver

TIMEOUT_S = 60
Events = list[tuple[str, str]]


@pytest.fixture(scope="module", params=["h2", "grpcio"])
def server(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[ApiServerProcess]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(VARIABLE, request.param)
        with running_apiserver(tmp_path_factory.mktemp("batches"), "pybernetes") as process:
            yield process


@pytest.fixture
async def channel(server: ApiServerProcess) -> AsyncIterator[grpc.aio.Channel]:
    async with dial(f"127.0.0.1:{server.grpc_port}", server.certificates[ADMIN]) as opened:
        yield opened


async def write_history(channel: grpc.aio.Channel, sizes: list[int]) -> tuple[str, Events]:
    """Create ConfigMaps of these sizes and delete the last; return the prior revision, too."""
    client = ObjectsClient(channel, field_manager="test")
    _, revision = await client.list_raw_at(ConfigMap.resource, "default")
    names = [f"map-{revision}-{number}" for number in range(len(sizes))]
    for name, size in zip(names, sizes, strict=True):
        config_map = {"metadata": {"name": name}, "data": {"a": "x" * size}}
        await client.create_raw(ConfigMap.resource, config_map, "default")
    await client.delete_raw(ConfigMap.resource, names[-1], "default")
    await client.request_progress()  # the watch cache now has every event
    return revision, [*(("ADDED", name) for name in names), ("DELETED", names[-1])]


@pytest.mark.core
@pytest.mark.parametrize(("allow_batches", "counts"), [(True, [3, 3]), (False, [1] * 6)])
async def test_waiting_events_share_messages_of_limited_size_only_on_request(
    channel: grpc.aio.Channel, allow_batches: bool, counts: list[int]
) -> None:
    third = BATCH_BYTES_MAX // 3
    revision, expected = await write_history(channel, [1, third, third, third, 1])
    request = pb.WatchRequest(
        ref=calls.ref(ConfigMap.resource, "default"),
        resource_version=revision,
        allow_batches=allow_batches,
    )
    call = ObjectsStub(channel).Watch(request, timeout=TIMEOUT_S)
    received: Events = []
    received_counts = []
    while len(received) < len(expected):
        message = await call.read()
        assert isinstance(message, pb.WatchEvent)
        events = [message, *message.following]
        received_counts.append(len(events))
        received += [(each.type, orjson.loads(each.object)["metadata"]["name"]) for each in events]
    call.cancel()
    assert received == expected
    assert received_counts == counts


@pytest.mark.quick
def test_an_object_above_the_limit_is_sent_alone() -> None:
    objects = [b"a", bytes(BATCH_BYTES_MAX + 1), b"b"]
    messages = watch_messages([("ADDED", each) for each in objects], allow_batches=True)
    assert list(messages) == [pb.WatchEvent(type="ADDED", object=each) for each in objects]


@pytest.mark.quick
async def test_the_client_delivers_a_batch_in_slices_between_which_other_tasks_run(
    channel: grpc.aio.Channel, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(calls, "EVENTS_AT_ONCE", 4)
    revision, expected = await write_history(channel, [1] * 9)
    client = ObjectsClient(channel, field_manager="test")
    received: Events = []
    slice_ends: set[int] = set()
    async with aclosing(client.watch(ConfigMap, "default", resource_version=revision)) as events:
        for _ in expected:
            event = await anext(events)
            received.append((event.type, event.object.metadata.name))
            asyncio.get_running_loop().call_soon(lambda: slice_ends.add(len(received)))
        assert slice_ends == {4, 8}
    assert received == expected
