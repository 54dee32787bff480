"""Calls in a batch keep their own credentials, seats and outcomes, on both transports.

test_grpc_rest_parity.py compares their authorization, admission and audit with plain calls.
"""

import asyncio
import base64
import itertools
import threading
from collections import Counter
from contextlib import asynccontextmanager

import grpc
import pytest

from pybernetes.api.core_v1 import ConfigMap
from pybernetes.client import ObjectsClient
from pybernetes.client.service_channel import dial_api_server
from pybernetes.cluster.pki import issuer
from pybernetes.component.rpc.batches.messages import headers_of
from pybernetes.component.rpc.channel import dial
from pybernetes.component.rpc.transports import VARIABLE, Pair
from pybernetes.machinery import errors
from pybernetes.rpc.batches import v1_pb2 as pb
from pybernetes.rpc.batches.v1_pb2_grpc import BatchesStub
from pybernetes.rpc.objects import v1_pb2 as objects_pb
from pybernetes.transport.status import CODES
from tests.support.apiserver_process import ADMIN, BOB_TOKEN, ApiServerProcess
from tests.support.waiting import until
from tests.support.webhook_server import WebhookServer

OBJECTS = "/pybernetes.objects.v1.Objects/"
MAPS = "/api/v1/namespaces/default/configmaps"
ACCOUNTS = "/api/v1/namespaces/default/serviceaccounts"
RBAC = "/apis/rbac.authorization.k8s.io/v1"
FLOW_CONTROL = "/apis/flowcontrol.apiserver.k8s.io/v1"
WRITER = "writer"
WAIT_S = 60


@pytest.fixture(params=Pair)
def server(request, tmp_path, monkeypatch):
    monkeypatch.setenv(VARIABLE, request.param)
    process = ApiServerProcess(tmp_path, "pybernetes", has_store_tls=True)
    process.flags = ("--enable-priority-and-fairness",)
    ca = issuer.make_ca(process.pki)
    process.certificates[WRITER] = issuer.issue(ca, WRITER, [], [], process.pki)
    with process.running():
        yield process


def create(server, path, name, **fields):
    status, body = server.request("POST", path, {"metadata": {"name": name}, **fields})
    assert status == 201, body
    return body


def make_admin(server, user):
    role = {"kind": "ClusterRole", "name": "cluster-admin"}
    subjects = [{"kind": "User", "name": user}]
    create(server, f"{RBAC}/clusterrolebindings", "more", roleRef=role, subjects=subjects)


def config_map_call(call_id, method, name, metadata=()):
    ref = objects_pb.ResourceRef(version="v1", resource="configmaps", namespace="default")
    if method == "Create":
        body = b'{"metadata": {"name": "%s"}}' % name.encode()
        request = objects_pb.CreateRequest(ref=ref, object=body)
    else:
        ref.name = name
        request = objects_pb.GetRequest(ref=ref)
    return pb.Call(
        id=call_id,
        method=OBJECTS + method,
        request=request.SerializeToString(),
        metadata=headers_of(metadata),
    )


@asynccontextmanager
async def open_stream(port, tls, metadata=()):
    async with dial(f"127.0.0.1:{port}", tls) as channel:
        stream = BatchesStub(channel).Exchange(metadata=metadata, timeout=WAIT_S)
        await stream.read()
        yield stream


async def read_codes(stream, count):
    """Return the status of the next results, by call ID."""
    codes = {}
    while len(codes) < count:
        codes |= {result.id: CODES[result.code].name for result in (await stream.read()).results}
    return codes


async def code_of(stream, call):
    await stream.write(pb.Calls(calls=[call]))
    return (await read_codes(stream, 1))[call.id]


async def test_open_stream_loses_its_rights_and_then_its_identity_with_its_token(server):
    create(server, ACCOUNTS, "robot")
    token = create(server, f"{ACCOUNTS}/robot/token", "robot")["status"]["token"]
    make_admin(server, "system:serviceaccount:default:robot")
    ca = server.certificates[ADMIN].ca
    call = config_map_call(1, "Get", "missing")

    async def wait_for_code(stream, code):
        while await code_of(stream, call) != code:  # noqa: ASYNC110 (only a call can tell)
            await asyncio.sleep(0.05)

    async with open_stream(server.port, ca, [("authorization", f"Bearer {token}")]) as stream:
        await wait_for_code(stream, "NOT_FOUND")
        server.request("DELETE", f"{RBAC}/clusterrolebindings/more")
        await wait_for_code(stream, "PERMISSION_DENIED")
        server.request("DELETE", f"{ACCOUNTS}/robot")
        await wait_for_code(stream, "UNAUTHENTICATED")


async def test_stream_needs_credentials_and_a_call_cannot_add_to_them(server):
    ca = server.certificates[ADMIN].ca
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        async with open_stream(server.port, ca):
            pass
    assert raised.value.code() is grpc.StatusCode.UNAUTHENTICATED
    calls = [
        config_map_call(1, "Get", "a"),
        config_map_call(2, "Get", "a", [("impersonate-user", ADMIN)]),
        config_map_call(3, "Get", "a", [("x-remote-user", ADMIN)]),
        config_map_call(4, "List", "a"),
    ]
    async with open_stream(server.port, ca, [("authorization", f"Bearer {BOB_TOKEN}")]) as stream:
        await stream.write(pb.Calls(calls=calls))
        codes = await read_codes(stream, len(calls))
    assert codes == {**dict.fromkeys((1, 2, 3), "PERMISSION_DENIED"), 4: "UNIMPLEMENTED"}


def allow_one_seat(server, user):
    limited = {
        "nominalConcurrencyShares": 0,
        "borrowingLimitPercent": 0,
        "limitResponse": {"type": "Reject"},
    }
    level = {"type": "Limited", "limited": limited}
    create(server, f"{FLOW_CONTROL}/prioritylevelconfigurations", "tight", spec=level)
    everything = {"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"]}
    rule = {"subjects": [{"kind": "User", "user": {"name": user}}], "resourceRules": [everything]}
    schema = {"priorityLevelConfiguration": {"name": "tight"}, "matchingPrecedence": 50}
    created = create(
        server, f"{FLOW_CONTROL}/flowschemas", "tight", spec=schema | {"rules": [rule]}
    )

    def schema_in_use():
        connection = server.connect(user)
        connection.request("GET", MAPS)
        with connection.getresponse() as response:
            connection.close()
            return response.headers["X-Kubernetes-PF-FlowSchema-UID"]

    until(schema_in_use, created["metadata"]["uid"])


async def test_slow_call_holds_its_own_seat_and_delays_no_other_call(server, tmp_path):
    entered = threading.Event()
    released = threading.Event()

    def hold(_path, review):
        if review["request"]["name"] == "slow":
            entered.set()
            released.wait(WAIT_S)
        response = {"uid": review["request"]["uid"], "allowed": True}
        return {"apiVersion": review["apiVersion"], "kind": review["kind"], "response": response}

    make_admin(server, WRITER)
    allow_one_seat(server, WRITER)
    with WebhookServer(tmp_path / "webhook", hold) as webhook:
        bundle = base64.b64encode(webhook.files.ca.read_bytes()).decode()
        maps = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}
        hook = {
            "name": "hold.example.com",
            "clientConfig": {"url": webhook.url, "caBundle": bundle},
            "rules": [maps | {"operations": ["CREATE"]}],
            "sideEffects": "None",
            "timeoutSeconds": 30,
            "admissionReviewVersions": ["v1"],
        }
        hooks = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
        create(server, hooks, "hold", webhooks=[hook])
        as_writer = [("impersonate-user", WRITER)]
        async with open_stream(server.grpc_port, server.certificates[ADMIN]) as stream:
            await stream.write(pb.Calls(calls=[config_map_call(1, "Create", "slow", as_writer)]))
            assert await asyncio.to_thread(entered.wait, WAIT_S)
            others = [
                config_map_call(2, "Create", "a", as_writer),
                config_map_call(3, "Create", "b"),
            ]
            await stream.write(pb.Calls(calls=others))
            assert await read_codes(stream, 2) == {2: "RESOURCE_EXHAUSTED", 3: "OK"}
            released.set()
            assert await read_codes(stream, 1) == {1: "OK"}


@pytest.mark.parametrize("port", ["grpc_port", "port"])
@pytest.mark.parametrize("stop", ["kill", "stop"])
async def test_restart_neither_repeats_a_write_nor_reports_one_as_refused(server, port, stop):
    """A lost response is Unavailable or Timeout, which leave the outcome open."""
    numbers = map(str, itertools.count())
    acknowledged = []
    progress = asyncio.Event()

    async def write(client):
        for number in numbers:
            tree = {"metadata": {"generateName": "write-"}, "data": {"number": number}}
            try:
                await client.create(ConfigMap, tree, "default")
            except errors.Unavailable, errors.Timeout:
                continue
            acknowledged.append(number)
            progress.set()

    async def wait_for_writes():
        target = len(acknowledged) + 200
        while len(acknowledged) < target:
            progress.clear()
            await progress.wait()

    address = f"127.0.0.1:{getattr(server, port)}"
    async with dial_api_server(address, server.certificates[ADMIN]) as channel:
        client = ObjectsClient(channel, field_manager="test")
        async with asyncio.TaskGroup() as tasks:
            writers = [tasks.create_task(write(client)) for _ in range(16)]
            await wait_for_writes()
            await asyncio.to_thread(getattr(server, stop), "apiserver")
            await asyncio.to_thread(server.start_apiserver)
            await wait_for_writes()
            for writer in writers:
                writer.cancel()
        maps = (await client.list(ConfigMap, "default")).items
    stored = Counter(config_map.data["number"] for config_map in maps)
    assert set(stored.values()) == {1}
    assert set(acknowledged) <= set(stored)


@pytest.mark.parametrize("port", ["grpc_port", "port"])
async def test_shutdown_ends_an_open_stream_in_good_order(server, port):
    async with open_stream(getattr(server, port), server.certificates[ADMIN]) as stream:
        last_message, exit_code = await asyncio.gather(
            stream.read(), asyncio.to_thread(server.stop, "apiserver")
        )
    assert (last_message.is_last, exit_code) == (True, 0)
