"""Objects over gRPC in Kubernetes' protobuf: the same objects and the same errors as in JSON."""

from collections.abc import AsyncIterator
from pathlib import Path

import grpc
import orjson
import pytest

from pybernetes.client.calls import STATUS_METADATA_KEY, api_error
from pybernetes.component.rpc.channel import dial
from pybernetes.component.rpc.transports import VARIABLE, Pair
from pybernetes.machinery.errors import Invalid
from pybernetes.machinery.resource import Json
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.rpc.objects import v1_pb2_grpc as pb_grpc
from pybernetes.schema import scheme, wire
from tests.support.apiserver_process import ADMIN, ApiServerProcess, running_apiserver

TIMEOUT_S = 10.0
PROTOBUF = pb.PAYLOAD_PROTOBUF
MAPS = pb.ResourceRef(version="v1", resource="configmaps", namespace="default")


@pytest.fixture
async def stub(api: ApiServerProcess) -> AsyncIterator[pb_grpc.ObjectsAsyncStub]:
    channel = dial(f"127.0.0.1:{api.grpc_port}", api.certificates[ADMIN])
    yield pb_grpc.ObjectsStub(channel)
    await channel.close()


def ref_to(name: str) -> pb.ResourceRef:
    return pb.ResourceRef(version="v1", resource="configmaps", namespace="default", name=name)


def body(name: str, **data: str) -> bytes:
    type_ = scheme.load().kind("", "v1", "ConfigMap")
    assert type_ is not None
    return wire.wrap(
        "v1", "ConfigMap", wire.encode(type_, {"metadata": {"name": name}, "data": data})
    )


def decode_object(raw: bytes) -> Json:
    envelope = wire.unwrap(raw)
    type_ = scheme.load().kind("", envelope.api_version, envelope.kind)
    assert type_ is not None
    return {"kind": envelope.kind, **wire.decode(type_, envelope.raw)}


async def test_every_rpc_supports_the_protobuf_payload(stub: pb_grpc.ObjectsAsyncStub) -> None:
    create = pb.CreateRequest(ref=MAPS, object=body("a", k="1"), payload=PROTOBUF)
    created = decode_object((await stub.Create(create, timeout=TIMEOUT_S)).object)
    assert created["data"] == {"k": "1"}
    update = pb.UpdateRequest(ref=ref_to("a"), object=body("a", k="2"), payload=PROTOBUF)
    assert decode_object((await stub.Update(update, timeout=TIMEOUT_S)).object)["data"] == {
        "k": "2"
    }
    patch = pb.PatchRequest(ref=ref_to("a"), patch=b'{"data":{"k":"3"}}', payload=PROTOBUF)
    assert decode_object((await stub.Patch(patch, timeout=TIMEOUT_S)).object)["data"] == {"k": "3"}

    get = pb.GetRequest(ref=ref_to("a"), payload=PROTOBUF)
    obj = decode_object((await stub.Get(get, timeout=TIMEOUT_S)).object)
    as_json = orjson.loads(
        (await stub.Get(pb.GetRequest(ref=ref_to("a")), timeout=TIMEOUT_S)).object
    )
    assert obj == {key: as_json[key] for key in as_json if key != "apiVersion"}
    list_response = await stub.List(pb.ListRequest(ref=MAPS, payload=PROTOBUF), timeout=TIMEOUT_S)
    assert "a" in [decode_object(item)["metadata"]["name"] for item in list_response.items]

    delete = pb.DeleteRequest(ref=ref_to("a"), payload=PROTOBUF)
    assert (
        decode_object((await stub.Delete(delete, timeout=TIMEOUT_S)).object)["status"] == "Success"
    )


async def test_watch_supports_the_protobuf_payload(stub: pb_grpc.ObjectsAsyncStub) -> None:
    await stub.Create(
        pb.CreateRequest(ref=MAPS, object=body("w"), payload=PROTOBUF), timeout=TIMEOUT_S
    )
    request = pb.WatchRequest(
        ref=MAPS,
        payload=PROTOBUF,
        send_initial_events=True,
        allow_bookmarks=True,
        timeout_seconds=5,
    )
    received: list[tuple[str, str]] = []
    call = stub.Watch(request, timeout=TIMEOUT_S)
    async for event in call:
        obj = decode_object(event.object)
        received.append((event.type, obj["metadata"].get("name", "")))
        if event.type == "BOOKMARK":
            break
    call.cancel()
    assert ("ADDED", "w") in received
    assert received[-1] == ("BOOKMARK", "")


@pytest.mark.parametrize("payload", [pb.PAYLOAD_JSON, pb.PAYLOAD_PROTOBUF])
async def test_errors_carry_the_full_status_with_either_payload(
    stub: pb_grpc.ObjectsAsyncStub, payload: pb.Payload.ValueType
) -> None:
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        await stub.Get(pb.GetRequest(ref=ref_to("none"), payload=payload), timeout=TIMEOUT_S)
    assert raised.value.code() is grpc.StatusCode.NOT_FOUND
    metadata = dict(raised.value.trailing_metadata() or ())
    status = orjson.loads(metadata[STATUS_METADATA_KEY])
    assert status["details"] == {"name": "none", "kind": "configmaps"}


async def test_malformed_payload_is_rejected(stub: pb_grpc.ObjectsAsyncStub) -> None:
    for request in (
        pb.CreateRequest(ref=MAPS, object=b"{}", payload=PROTOBUF),
        pb.CreateRequest(ref=MAPS, object=b"k8s\0\x0a\xff", payload=PROTOBUF),
        pb.CreateRequest(ref=MAPS, object=body("x")),
    ):
        with pytest.raises(grpc.aio.AioRpcError) as raised:
            await stub.Create(request, timeout=TIMEOUT_S)
        assert raised.value.code() is grpc.StatusCode.INVALID_ARGUMENT


@pytest.mark.parametrize("server_pair", Pair)
async def test_error_about_huge_or_many_values_keeps_its_code_and_first_cause(
    server_pair: Pair, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(VARIABLE, server_pair)
    huge = [{"a": char * (1 << 20)} for char in "x%ü"] + [{"a": "\x01" * 10_000}]
    with running_apiserver(tmp_path, "pybernetes") as api:
        for pair in Pair:
            address = f"127.0.0.1:{api.grpc_port}"
            async with dial(address, api.certificates[ADMIN], pair=pair) as channel:
                for labels in (*huge, {f"ü {number}": "ü" for number in range(500)}):
                    obj = orjson.dumps({"metadata": {"name": "a", "labels": labels}})
                    with pytest.raises(grpc.aio.AioRpcError) as raised:
                        await pb_grpc.ObjectsStub(channel).Create(
                            pb.CreateRequest(ref=MAPS, object=obj), timeout=TIMEOUT_S
                        )
                    assert raised.value.code() is grpc.StatusCode.INVALID_ARGUMENT
                    error = api_error(raised.value)
                    assert isinstance(error, Invalid)
                    assert error.message.startswith('ConfigMap "a" is invalid: ')
                    assert error.causes[0].field == "metadata.labels"
