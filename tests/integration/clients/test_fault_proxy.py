"""The fault proxy passes requests on unchanged, records them, and injects each kind of fault."""

import asyncio
import os
import socket
import ssl
import subprocess
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp
import orjson
import pytest

from pybernetes.client import kubeconfig
from pybernetes.client.connection import open_connection
from pybernetes.client.rest import Rest
from pybernetes.formats import yaml_values
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json
from pybernetes.pytest import Pyb
from pybernetes.testbed.core.faults import Fault
from pybernetes.testbed.proxy import messages
from pybernetes.testbed.proxy.server import NO_GRPC_MESSAGE, FaultProxy
from tests.support.waiting import eventually

MERGE = "application/merge-patch+json"
PROTOBUF = "application/vnd.kubernetes.protobuf"
OURS = {"labelSelector": "ours"}
STREAMING = {
    "sendInitialEvents": "true",
    "resourceVersionMatch": "NotOlderThan",
    "allowWatchBookmarks": "true",
}
QUIET_S = 0.01


class Maps:
    """A client for the ConfigMaps of a namespace."""

    def __init__(self, rest: Rest, namespace: str) -> None:
        self.rest = rest
        self.path = f"/api/v1/namespaces/{namespace}/configmaps"

    async def create(self, name: str = "", **metadata: Any) -> Json:
        body = {"metadata": {"name": name, "labels": {"ours": ""}, **metadata}}
        return (await self.rest.request("POST", self.path, body=body)).json()

    async def patch(self, name: str, **body: Any) -> None:
        await self.rest.request("PATCH", f"{self.path}/{name}", body=body, content_type=MERGE)

    async def delete(self, name: str) -> None:
        await self.rest.request("DELETE", f"{self.path}/{name}")

    async def names(self, **query: str) -> list[str]:
        listed = await self.rest.get(self.path, OURS | query)
        return [each["metadata"]["name"] for each in listed["items"]]

    async def watch(self, into: list[str], accept: str = "application/json", **query: str) -> None:
        """Append the type of each event, until the watch ends."""
        buffer = bytearray()
        is_protobuf = accept == PROTOBUF
        stream = self.rest.stream(self.path, OURS | {"watch": "1"} | query, accept=accept)
        async with aclosing(stream):
            async for chunk in stream:
                buffer += chunk
                for event in messages.take_events(buffer, is_protobuf=is_protobuf):
                    into.append(messages.read_event(event, is_protobuf=is_protobuf)[0])


@asynccontextmanager
async def maps_of(path: Path) -> AsyncIterator[Maps]:
    async with open_connection(path, timeout_s=120) as connection:
        yield Maps(connection.rest, connection.access.namespace)


@pytest.fixture
async def proxy(pyb: Pyb) -> AsyncIterator[FaultProxy]:
    async with FaultProxy(pyb.kubeconfig) as running:
        yield running


@pytest.fixture
async def operator(proxy: FaultProxy) -> AsyncIterator[Maps]:
    async with maps_of(proxy.kubeconfig) as maps:
        yield maps


@pytest.fixture
async def admin(pyb: Pyb) -> AsyncIterator[Maps]:
    async with maps_of(pyb.kubeconfig) as maps:
        yield maps


def outcomes(proxy: FaultProxy) -> list[tuple[str, str, int, str]]:
    return [
        (each.verb, each.name, each.code, each.fault) for each in proxy.requests if each.resource
    ]


@pytest.mark.core
async def test_a_failed_write_does_not_happen_and_one_with_a_lost_response_does(
    proxy: FaultProxy, operator: Maps, admin: Maps
) -> None:
    proxy.add(Fault("fail", "create", "configmaps", "a", code=429))
    proxy.add(Fault("lose_response", "create", "configmaps", occurrence=2))
    with pytest.raises(errors.TooManyRequests) as refusal:
        await operator.create("a")
    with pytest.raises(errors.Unavailable):
        await operator.create("b")
    await operator.create("c")
    assert refusal.value.retry_after_s == 1
    assert await admin.names() == ["b", "c"]
    assert outcomes(proxy) == [
        ("create", "a", 429, "fail"),
        ("create", "b", 201, "lose_response"),
        ("create", "c", 201, ""),
    ]


async def test_a_no_op_is_a_write_that_changes_nothing(proxy: FaultProxy, operator: Maps) -> None:
    await operator.create("a", finalizers=["example.com/keep"])
    for _ in range(2):
        await operator.patch("a", data={"key": "value"})
    for _ in range(2):
        await operator.delete("a")
    await operator.patch("a", metadata={"finalizers": None})
    with pytest.raises(errors.NotFound):
        await operator.delete("a")
    assert [(each.verb, each.occurrence, each.changed) for each in proxy.requests] == [
        ("create", 1, True),
        ("patch", 1, True),
        ("patch", 2, False),
        ("delete", 1, True),
        ("delete", 2, False),
        ("patch", 3, True),
        ("delete", 3, False),
    ]
    assert proxy.requests[-1].message == 'configmaps "a" not found'


async def test_a_request_for_a_generated_name_is_found_again_in_another_run(
    proxy: FaultProxy, operator: Maps
) -> None:
    async def run() -> None:
        for _ in range(2):
            name = (await operator.create(generateName="web-"))["metadata"]["name"]
            await operator.patch(name, data={"key": "value"})

    await run()
    last = proxy.requests[-1]
    assert (last.verb, last.stable_name, last.occurrence) == ("patch", "web-?????", 2)
    proxy.add(Fault.for_request("fail", last, code=409))
    with pytest.raises(errors.Conflict):
        await run()
    assert [each.code for each in proxy.requests[4:]] == [201, 200, 201, 409]


@pytest.mark.parametrize(("action", "stored"), [("kill_before", []), ("kill_after", ["a"])])
async def test_nothing_of_a_killed_process_gets_through(
    proxy: FaultProxy, operator: Maps, admin: Maps, action: Any, stored: list[str]
) -> None:
    is_killed = asyncio.Event()
    proxy.on_kill = is_killed.set
    delay = proxy.add(Fault("delay", "create", "configmaps", "held"))
    proxy.add(Fault(action, "write", "configmaps", "a"))
    held = asyncio.ensure_future(operator.create("held"))
    await eventually(lambda: delay.hits)
    with pytest.raises(errors.Unavailable):
        await operator.create("a")
    assert is_killed.is_set()
    with pytest.raises(errors.Unavailable):
        await held
    with pytest.raises(errors.Unauthorized):
        await operator.create("later")
    async with maps_of(proxy.kubeconfig) as successor:
        await successor.create("z")
    assert await admin.names() == [*stored, "z"]


async def test_a_held_request_is_overtaken(proxy: FaultProxy, operator: Maps, admin: Maps) -> None:
    delay = proxy.add(Fault("delay", "create", "configmaps", "a"))
    proxy.add(Fault("delay", "create", "configmaps", "b", seconds=0.05))
    held = asyncio.ensure_future(operator.create("a"))
    await eventually(lambda: delay.hits)
    await operator.create("b")
    await proxy.idle(QUIET_S)
    assert await admin.names() == ["b"]
    proxy.faults.remove(delay)
    await held
    assert outcomes(proxy) == [("create", "b", 201, "delay"), ("create", "a", 201, "delay")]


@pytest.mark.parametrize("accept", ["application/json", PROTOBUF])
async def test_held_events_arrive_when_released_and_are_lost_when_the_watch_expires(
    proxy: FaultProxy, operator: Maps, admin: Maps, accept: str
) -> None:
    events: list[str] = []
    delay = proxy.add(Fault("delay_watch", resource="configmaps"))
    watching = asyncio.ensure_future(operator.watch(events, accept))
    await admin.create("a")
    await eventually(lambda: delay.hits)
    await proxy.idle(QUIET_S)
    assert events == []
    proxy.faults.remove(delay)
    await eventually(lambda: events, ["ADDED"])
    delay = proxy.add(Fault("delay_watch", resource="configmaps"))
    await admin.delete("a")
    await eventually(lambda: delay.hits)
    proxy.add(Fault("expire_watch", resource="configmaps"))
    await watching
    assert events == ["ADDED", "ERROR"]


async def test_a_fault_ends_the_next_watch_and_no_later_one(
    proxy: FaultProxy, operator: Maps, admin: Maps
) -> None:
    events: list[str] = []
    await admin.create("a")
    proxy.add(Fault("end_watch", resource="configmaps"))
    await operator.watch(events)
    assert events == []
    proxy.add(Fault("delay_watch", resource="configmaps", seconds=0.05))
    watching = asyncio.ensure_future(operator.watch(events))
    await eventually(lambda: events, ["ADDED"])
    proxy.add(Fault("end_watch", resource="configmaps"))
    await watching


async def test_faults_apply_to_a_watch_over_websocket(
    proxy: FaultProxy, operator: Maps, admin: Maps
) -> None:
    await admin.create("a")
    async with operator.rest.websocket(operator.path, OURS | {"watch": "1"}, "any") as stream:
        assert (await stream.receive_json())["object"]["metadata"]["name"] == "a"
        proxy.add(Fault("expire_watch", resource="configmaps"))
        assert (await stream.receive_json())["object"]["code"] == 410
        assert (await stream.receive()).type is aiohttp.WSMsgType.CLOSE


async def test_only_a_list_that_allows_it_is_stale_and_its_watch_catches_up(
    proxy: FaultProxy, operator: Maps, admin: Maps
) -> None:
    await operator.create("old")
    stale = proxy.add(Fault("stale_list", resource="configmaps"))
    await admin.delete("old")
    await admin.create("new")
    assert await operator.names() == ["new"]
    listed = await operator.rest.get(operator.path, OURS | {"resourceVersion": "0", "limit": "500"})
    assert [each["metadata"]["name"] for each in listed["items"]] == ["old"]
    events: list[str] = []
    version = listed["metadata"]["resourceVersion"]
    watching = asyncio.ensure_future(operator.watch(events, resourceVersion=version))
    await eventually(lambda: proxy.requests[-1].verb, "watch")
    await proxy.idle(QUIET_S)
    assert events == []
    proxy.faults.remove(stale)
    await eventually(lambda: events, ["DELETED", "ADDED"])
    proxy.add(Fault("end_watch"))
    await watching


@pytest.mark.parametrize(
    ("accept", "kind"),
    [
        (f"{PROTOBUF},application/json", "ConfigMap"),
        (f"{PROTOBUF};as=PartialObjectMetadata;g=meta.k8s.io;v=v1", "PartialObjectMetadata"),
    ],
)
async def test_a_streaming_list_is_stale_and_then_catches_up(
    proxy: FaultProxy, operator: Maps, admin: Maps, accept: str, kind: str
) -> None:
    await operator.create("old")
    stale = proxy.add(Fault("stale_list", resource="configmaps"))
    await admin.delete("old")
    stream = operator.rest.stream(operator.path, OURS | STREAMING | {"watch": "1"}, accept=accept)
    buffer = bytearray()
    seen = list[tuple[str, str]]()
    async with aclosing(stream):
        while len(seen) < 3:
            buffer += await anext(stream)
            for event in map(orjson.loads, messages.take_events(buffer, is_protobuf=False)):
                seen.append((event["type"], event["object"]["kind"]))
            if len(seen) == 2:
                proxy.faults.remove(stale)
    assert stale.is_removed
    assert seen[:3] == [("ADDED", kind), ("BOOKMARK", kind), ("DELETED", kind)]


async def test_a_delayed_watch_does_not_delay_its_streaming_list(
    proxy: FaultProxy, operator: Maps, admin: Maps
) -> None:
    await admin.create("a")
    held = proxy.add(Fault("delay_watch"))
    events = list[str]()
    watching = asyncio.ensure_future(operator.watch(events, **STREAMING))
    await eventually(lambda: events, ["ADDED", "BOOKMARK"])
    await admin.delete("a")
    await eventually(lambda: held.hits, 1)
    proxy.add(Fault("end_watch"))
    await watching
    assert events == ["ADDED", "BOOKMARK"]


async def test_the_upstream_kubeconfig_decides_the_user(pyb: Pyb) -> None:
    account = await pyb.aio.kubeconfig_of("default")
    async with FaultProxy(account) as proxy, maps_of(proxy.kubeconfig) as operator:
        with pytest.raises(errors.Forbidden):
            await operator.names()
    (request,) = proxy.requests
    assert f"system:serviceaccount:{pyb.namespace}:default" in request.message


@pytest.mark.parametrize("headers", [{}, {"Authorization": "Bearer wrong"}])
async def test_a_client_needs_the_token(
    proxy: FaultProxy, tmp_path: Path, headers: dict[str, str]
) -> None:
    access = kubeconfig.load(tmp_path, proxy.kubeconfig)
    assert isinstance(access.tls, Path)
    context = ssl.create_default_context(cafile=access.tls)
    async with (
        aiohttp.ClientSession(headers=headers) as session,
        session.get(f"{access.url}/api/v1/secrets", ssl=context) as response,
    ):
        assert response.status == 401
    assert (proxy.kubeconfig.stat().st_mode & 0o777, proxy.requests) == (0o600, ())


async def test_grpc_is_refused_with_the_reason(proxy: FaultProxy) -> None:
    async with open_connection(proxy.kubeconfig) as connection:
        with pytest.raises(errors.ApiError, match="only Kubernetes' REST API"):
            await connection.client.api_resources()
    assert {each.message for each in proxy.requests} == {NO_GRPC_MESSAGE}


async def test_an_api_server_that_is_down_gives_503(pyb: Pyb, tmp_path: Path) -> None:
    tree = yaml_values.load(pyb.kubeconfig.read_bytes())
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        tree["clusters"][0]["cluster"]["server"] = f"https://127.0.0.1:{unused.getsockname()[1]}"
        (tmp_path / "kubeconfig").write_bytes(orjson.dumps(tree))
        async with FaultProxy(tmp_path / "kubeconfig") as proxy, maps_of(proxy.kubeconfig) as maps:
            with pytest.raises(errors.Unavailable, match="cannot reach the API server"):
                await maps.create("a")


@pytest.mark.needs("kubectl")
async def test_kubectl_works_with_http2_protobuf_logs_and_both_kinds_of_exec(
    pyb: Pyb, proxy: FaultProxy, tmp_path: Path
) -> None:
    async def run(*arguments: str, **env: str) -> str:
        command = ["kubectl", f"--kubeconfig={proxy.kubeconfig}", f"--cache-dir={tmp_path}"]
        done = await asyncio.to_thread(
            subprocess.run,
            [*command, *arguments],
            input="hello",
            capture_output=True,
            text=True,
            env=os.environ | env,
        )
        return done.stdout if done.returncode == 0 else done.stderr

    proxy.add(Fault("fail", "create", "configmaps", "a", code=409))
    proxy.add(Fault("lose_response", "create", "configmaps", "a", occurrence=2))
    assert "injected fault" in await run("create", "configmap", "a")
    assert "stream error" in await run("create", "configmap", "a")
    assert "already exists" in await run("create", "configmap", "a")
    assert proxy.requests[-1].message == 'configmaps "a" already exists'
    container = {
        "name": "c",
        "image": "shell:1",
        "command": ["sh", "-c", "echo up; exec sleep 999"],
    }
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}}
    await pyb.aio.apply(pod | {"spec": {"containers": [container]}})
    await pyb.aio.wait("pod", "p", "Ready")
    await eventually(lambda: run("logs", "p"), "up\n")
    for uses_websocket in ("true", "false"):
        env = {"KUBECTL_REMOTE_COMMAND_WEBSOCKETS": uses_websocket}
        assert await run("exec", "-i", "p", "--", "cat", **env) == "hello"
    streams = [(each.verb, each.is_write) for each in proxy.requests if each.code == 101]
    assert streams == [("get", False), ("create", False)]
