"""Watches behave the same over HTTP/1.1, HTTP/2 and WebSockets."""

import base64
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from http.client import HTTPResponse
from typing import Any

import orjson
import pytest
from wsproto.connection import Connection, ConnectionType
from wsproto.events import CloseConnection, Message

from tests.support import kube_messages
from tests.support.api_session import ApiSession
from tests.support.apiserver_process import ADMIN, BOB_TOKEN, ApiServerProcess

BEARER = "base64url.bearer.authorization.k8s.io."
TOKEN = BEARER + base64.urlsafe_b64encode(BOB_TOKEN.encode()).decode().rstrip("=")
HANDSHAKE = {
    "Connection": "Upgrade",
    "Upgrade": "websocket",
    "Sec-WebSocket-Version": "13",
    "Sec-WebSocket-Key": base64.b64encode(bytes(16)).decode(),
}


@pytest.fixture
def maps(api: ApiSession, namespace: str) -> str:
    path = f"/api/v1/namespaces/{namespace}/configmaps"
    api.post(path, {"metadata": {"name": "seen"}})
    return path


@contextmanager
def websocket(
    kube: ApiServerProcess, path: str, user: str | None = ADMIN, **headers: str
) -> Iterator[tuple[int, Iterator[Any]]]:
    """Request a WebSocket upgrade; yield the status code and a message iterator."""
    connection = kube.connect(user)
    try:
        header_fields = {name.replace("_", "-"): value for name, value in headers.items()}
        connection.request("GET", path, headers={**HANDSHAKE, **header_fields})
        response = connection.getresponse()
        yield response.status, messages(response)
    finally:
        connection.close()


def messages(response: HTTPResponse) -> Iterator[Any]:
    engine = Connection(ConnectionType.CLIENT)
    while data := response.fp.read1(1 << 16):
        engine.receive_data(data)
        for event in engine.events():
            if isinstance(event, CloseConnection):
                assert event.code == 1000
                return
            assert isinstance(event, Message)
            yield event.data


def type_and_name(event: Any) -> tuple[str, str]:
    return event["type"], event["object"]["metadata"]["name"]


def test_websocket_sends_one_event_per_message(
    api: ApiSession, kube: ApiServerProcess, maps: str
) -> None:
    with websocket(kube, f"{maps}?watch=1") as (status, received):
        assert status == 101
        assert type_and_name(orjson.loads(next(received))) == ("ADDED", "seen")
        api.delete(f"{maps}/seen")
        assert type_and_name(orjson.loads(next(received))) == ("DELETED", "seen")


def test_websocket_closes_after_timeout_seconds(kube: ApiServerProcess, maps: str) -> None:
    protobuf = "application/vnd.kubernetes.protobuf;stream=watch"
    with websocket(kube, f"{maps}?watch=1&timeoutSeconds=1", Accept=protobuf) as (_, received):
        [message] = received
    event = kube_messages.classes()["kube.meta.v1.WatchEvent"].FromString(bytes(message))
    obj = kube_messages.decode_body(event.object.raw)
    assert (event.type, obj["metadata"]["name"]) == ("ADDED", "seen")


def test_websocket_with_an_invalid_resource_version_is_rejected(kube: ApiServerProcess) -> None:
    with websocket(kube, "/api/v1/pods?watch=1&resourceVersion=new") as (status, _):
        assert status == 400


@pytest.mark.parametrize(
    ("protocols", "status"),
    [
        (f"{TOKEN}, base64.binary.k8s.io", 403),  # authenticated but not authorized
        (TOKEN, 401),
        (f"{TOKEN}, {TOKEN}, base64.binary.k8s.io", 401),
        ("base64.binary.k8s.io", 401),
    ],
)
def test_bearer_token_is_accepted_as_a_subprotocol(
    kube: ApiServerProcess, maps: str, protocols: str, status: int
) -> None:
    with websocket(kube, f"{maps}?watch=1", None, Sec_WebSocket_Protocol=protocols) as (
        connection,
        _,
    ):
        assert connection == status


@pytest.mark.needs("curl")
@pytest.mark.parametrize("version", ["--http1.1", "--http2"])
def test_events_are_flushed_immediately_over_http1_and_http2(
    api: ApiSession, kube: ApiServerProcess, maps: str, version: str
) -> None:
    files = kube.certificates[ADMIN]
    tls = ["--cacert", str(files.ca), "--cert", str(files.cert), "--key", str(files.key)]
    url = f"https://127.0.0.1:{kube.port}{maps}?watch=1"
    command = ["curl", "-sSN", "--max-time", "20", version, *tls, url]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as curl:
        assert curl.stdout is not None
        assert type_and_name(orjson.loads(curl.stdout.readline())) == ("ADDED", "seen")
        for index in range(3):
            api.patch(f"{maps}/seen", {"data": {"turn": str(index)}})
            assert orjson.loads(curl.stdout.readline())["object"]["data"] == {"turn": str(index)}
        curl.terminate()
