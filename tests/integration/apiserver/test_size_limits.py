"""The limits in docs/limits.md: any number of objects within them works, others are rejected."""

import base64
from collections.abc import Iterator
from pathlib import Path

import grpc
import orjson
import pytest

from pybernetes.api.core_v1 import Secret
from pybernetes.client.calls import api_error
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.rpc.channel import dial
from pybernetes.machinery import errors
from pybernetes.rpc.etcd import rpc_pb2 as etcd
from pybernetes.rpc.etcd.rpc_pb2_grpc import KVStub
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.rpc.objects.v1_pb2_grpc import ObjectsStub
from tests.support.apiserver_process import ADMIN, ApiServerProcess, running_apiserver
from tests.support.waiting import until

MIB = 1 << 20
COUNT = 50
"""Secrets of 1 MiB, 1.33 MiB as JSON: together more than one gRPC message."""
PATH = "/api/v1/namespaces/default/secrets"
SECRETS = pb.ResourceRef(version="v1", resource="secrets", namespace="default")


class SecretMetadata:
    resource = Secret.resource
    metadata_only = True


def secret(name: str, size: int) -> dict[str, object]:
    data = {"a": base64.b64encode(bytes(size)).decode()}
    return {"kind": "Secret", "apiVersion": "v1", "metadata": {"name": name}, "data": data}


@pytest.fixture(scope="module", params=["h2", "grpcio"])
def server(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[ApiServerProcess]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYBERNETES_TRANSPORT", request.param)
        with running_apiserver(tmp_path_factory.mktemp("limits"), "pybernetes") as process:
            yield process


async def test_list_larger_than_one_grpc_message_is_paginated(server: ApiServerProcess) -> None:
    with grpc.insecure_channel(
        f"127.0.0.1:{server.store_port}", [("grpc.max_receive_message_length", 2**31 - 1)]
    ) as store:
        for number in range(COUNT):
            name = f"s{number:02}"
            put = etcd.PutRequest(
                key=f"/registry/secrets/default/{name}".encode(),
                value=orjson.dumps(secret(name, MIB)),
            )
            revision = KVStub(store).Put(put, timeout=60).header.revision
        server.kill("apiserver")
        server.start_apiserver()  # loads its cache from the watch history
        KVStub(store).Compact(etcd.CompactionRequest(revision=revision), timeout=60)
        server.kill("apiserver")
        server.start_apiserver()  # loads its cache with paginated reads
        like_kube_apiserver = etcd.RangeRequest(
            key=b"/registry/secrets/", range_end=b"/registry/secrets0", limit=10_000
        )
        assert len(KVStub(store).Range(like_kube_apiserver, timeout=60).kvs) == COUNT

    async with dial(f"127.0.0.1:{server.grpc_port}", server.certificates[ADMIN]) as channel:
        with pytest.raises(grpc.aio.AioRpcError) as raised:
            await ObjectsStub(channel).List(pb.ListRequest(ref=SECRETS))
        assert "set a limit" in api_error(raised.value).message
        exact = pb.ListRequest(
            ref=SECRETS, limit=COUNT, resource_version=str(revision), resource_version_match="Exact"
        )
        page = await ObjectsStub(channel).List(exact)
        assert (len(page.items), page.remaining_item_count) == (2, COUNT - 2)
        client = ObjectsClient(channel, field_manager="test", timeout_s=60)
        secrets = await client.list(Secret, "default")
        assert [each.metadata.name for each in secrets.items] == [f"s{n:02}" for n in range(COUNT)]
        sizes = []
        await client.list(SecretMetadata, "default", decode=lambda raw: sizes.append(len(raw)))
        assert (len(sizes), max(sizes) < 1_000) == (COUNT, True)
        await client.delete_collection(Secret, "default")
        assert not (await client.list(Secret, "default")).items


async def test_object_size_limits_are_enforced_at_the_boundary(server: ApiServerProcess) -> None:
    def annotated(name: str, data_bytes: int, annotation_bytes: int) -> dict[str, object]:
        metadata = {"name": name, "annotations": {"a": "x" * (annotation_bytes - 1)}}
        return {**secret(name, data_bytes), "metadata": metadata}

    cases = (
        (lambda name: annotated(name, MIB, 160 << 10), 201, ""),
        (lambda name: annotated(name, 1, 256 << 10), 201, ""),
        (lambda name: secret(name, MIB + 1), 422, "1048576 bytes"),
        (lambda name: annotated(name, 1, (256 << 10) + 1), 422, "262144 bytes"),
        (lambda name: annotated(name, MIB, 256 << 10), 413, "larger than the store accepts"),
        (lambda name: secret(name, 3 * MIB * 3 // 4), 413, str(3 * MIB)),
    )
    server.add_namespace("edges")
    ref = pb.ResourceRef(version="v1", resource="secrets", namespace="edges")
    async with dial(f"127.0.0.1:{server.grpc_port}", server.certificates[ADMIN]) as channel:
        for number, (make, code, text) in enumerate(cases):
            # the server closes the connection while the client is still sending
            if text != str(3 * MIB):
                path = "/api/v1/namespaces/edges/secrets"
                status, response = server.request("POST", path, make(f"rest-{number}"))
                assert (status, text in response.get("message", "")) == (code, True)
            request = pb.CreateRequest(ref=ref, object=orjson.dumps(make(f"grpc-{number}")))
            failure: errors.ApiError | None = None
            try:
                await ObjectsStub(channel).Create(request)
            except grpc.aio.AioRpcError as error:
                failure = api_error(error)
            assert (failure.http_code if failure else 201, text in str(failure)) == (code, True)


def test_nesting_depth_and_patch_operation_limits_are_enforced(kube: ApiServerProcess) -> None:
    path = "/api/v1/namespaces/default/configmaps"

    def nested(media_type: str, depth: int) -> int:
        inner = "[" * (depth - 1) + "]" * (depth - 1)
        body = f'{{"metadata": {{"generateName": "deep-"}}, "unknown": {inner}}}'.encode()
        return kube.request("POST", path, body, headers={"Content-Type": media_type})[0]

    assert [nested("application/json", depth) for depth in (238, 239)] == [201, 400]
    assert [nested("application/yaml", depth) for depth in (238, 239)] == [201, 400]

    kube.request("POST", path, {"metadata": {"name": "patched"}})
    operation = {"op": "test", "path": "/kind", "value": "ConfigMap"}
    headers = {"Content-Type": "application/json-patch+json"}
    assert [
        kube.request("PATCH", f"{path}/patched", [operation] * count, headers=headers)[0]
        for count in (10_000, 10_001)
    ] == [200, 413]


@pytest.mark.parametrize(
    "flag",
    ["--compaction-interval-s=1", "--advertise-address=127.0.0.2"],
    ids=["periodic compaction", "startup has to write"],
)
def test_writes_resume_after_the_history_exceeded_the_quota(tmp_path: Path, flag: str) -> None:
    server = ApiServerProcess(tmp_path, "pybernetes")
    server.store_flags = (f"--quota-backend-bytes={4 * MIB}",)
    with server.running():
        server.request("POST", PATH, secret("grows", 1))
        responses = [
            server.request("PUT", f"{PATH}/grows", secret("grows", MIB // 2 + number))
            for number in range(8)
        ]
        assert (responses[0][0], responses[-1][0]) == (200, 503)
        assert "database space exceeded" in responses[-1][1]["message"]
        server.kill("apiserver")
        server.flags = (flag,)
        server.start_apiserver()
        until(lambda: server.request("POST", PATH, secret("next", 1))[0], 201)
