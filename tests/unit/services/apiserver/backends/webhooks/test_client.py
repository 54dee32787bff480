"""Calling webhooks over real connections."""

import base64
import random
import re
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import cast

import orjson
import pytest

from pybernetes.component.clock import FakeClock
from pybernetes.machinery.errors import ApiError, Forbidden, Internal, Unavailable
from pybernetes.machinery.resource import Json, Resource
from pybernetes.services.apiserver.backends.agents import Nodes
from pybernetes.services.apiserver.backends.webhooks import responses
from pybernetes.services.apiserver.backends.webhooks.calls import SERVICES
from pybernetes.services.apiserver.backends.webhooks.client import Webhooks
from pybernetes.services.apiserver.core.watching.entry import Entry
from pybernetes.services.apiserver.core.watching.watch_cache import WatchCache
from pybernetes.services.apiserver.storage import paths
from pybernetes.testing.ports import free_port
from tests.support.webhook_server import WebhookServer


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WebhookServer]:
    directory: Path = tmp_path_factory.mktemp("webhook")
    with WebhookServer(directory, lambda path, sent: sent, "guard.far.svc") as started:
        yield started


@pytest.fixture(autouse=True)
def echo_again(server: WebhookServer) -> None:
    """Undo the response that an earlier test has scripted."""
    server.answer = lambda path, sent: sent


@pytest.fixture
def bundle(server: WebhookServer) -> str:
    return base64.b64encode(server.files.ca.read_bytes()).decode()


def webhooks(*services: Json) -> Webhooks:
    cache = WatchCache()
    for revision, service in enumerate(services, 1):
        metadata = service["metadata"]
        key = paths.key(SERVICES, metadata["namespace"], metadata["name"])
        entry = Entry(key, metadata["namespace"], orjson.dumps(service), revision, lambda tree: {})
        cache.apply(key, entry, revision)
    empty = WatchCache()
    lookup: Callable[[Resource], WatchCache] = {SERVICES: cache}.get  # type: ignore[assignment]
    return Webhooks(
        lambda resource: lookup(resource) or empty,
        cast(Nodes, None),  # no test dials a pod, so no node agents are needed
        FakeClock(),
        random.Random(1),
    )


def service(name: str, spec: Json) -> Json:
    return {"metadata": {"namespace": "far", "name": name}, "spec": spec}


@pytest.mark.core
async def test_connection_is_reused_across_calls(server: WebhookServer, bundle: str) -> None:
    client = webhooks()
    before = server.connections
    config = {"url": f"{server.url}/some/path/", "caBundle": bundle}
    for number in range(3):
        assert await client.call(config, {"number": number}, 10) == {"number": number}
    assert server.requests[-1] == ("/some/path?timeout=10s", {"number": 2})
    assert server.connections == before + 1
    await client.close()


async def test_webhook_service_is_called_by_its_cluster_dns_name(
    server: WebhookServer, bundle: str
) -> None:
    external_name = {"type": "ExternalName", "externalName": "127.0.0.1"}
    client = webhooks(service("guard", external_name), service("other", external_name))
    config = {"namespace": "far", "name": "guard", "port": server.port, "path": "/x"}
    assert await client.call({"service": config, "caBundle": bundle}, {"a": 1}, 10) == {"a": 1}
    config["name"] = "other"
    with pytest.raises(Unavailable, match="x509: certificate is not valid for other.far"):
        await client.call({"service": config, "caBundle": bundle}, {}, 10)
    await client.close()


async def test_errors_are_worded_as_in_kubernetes(server: WebhookServer, bundle: str) -> None:
    ports = [{"port": 443, "name": "https"}]
    client = webhooks(service("guard", {"type": "ClusterIP", "ports": ports}))

    async def error_of(config: Json, timeout_s: float = 30) -> str:
        with pytest.raises(Unavailable) as caught:
            await client.call(config, {}, timeout_s)
        return caught.value.message

    missing_service = {"namespace": "far", "name": "moved-out"}
    expected = 'Post "https://moved-out.far.svc:443/?timeout=30s": service "moved-out" not found'
    assert await error_of({"service": missing_service}) == expected
    service_ref = {"namespace": "far", "name": "guard"}
    assert (await error_of({"service": service_ref})).endswith(
        'no endpoints available for service "guard"'
    )
    service_ref["port"] = 8443  # type: ignore[assignment]
    assert (await error_of({"service": service_ref})).endswith(
        'no service port 8443 found for service "guard"'
    )
    port = free_port()
    refused = f"dial tcp 127.0.0.1:{port}: connect: connection refused"
    assert (await error_of({"url": f"https://127.0.0.1:{port}"})).endswith(refused)
    unknown = "tls: failed to verify certificate: x509: certificate signed by unknown authority"
    assert (await error_of({"url": server.url})).endswith(unknown)
    broken = base64.b64encode(b"nothing").decode()
    assert "unable to load root certificates" in await error_of(
        {"url": server.url, "caBundle": broken}
    )
    server.answer = lambda path, sent: time.sleep(0.3)
    timeout_message = f'Post "{server.url}/?timeout=1s": context deadline exceeded'
    assert await error_of({"url": server.url, "caBundle": bundle}, 0.1) == timeout_message
    await client.close()


@pytest.mark.parametrize("body", [b'{"a": "b\xff"}', 'a: "b\ufffd"'.encode()])
def test_a_response_may_be_yaml_or_have_invalid_utf8(body: bytes) -> None:
    assert responses.read(200, "text/plain", body) == {"a": "b\ufffd"}


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("response", "kind", "expected"),
    [
        ((500, "oh no"), Internal, 'an error on the server ("oh no") has prevented'),
        ((403, "not you"), Forbidden, "not you"),
        ((404, {}), ApiError, "the server could not find the requested resource"),
        ((500, {"kind": "Status", "reason": "Forbidden", "message": "no"}), Forbidden, "no"),
        ("", Unavailable, "0-length response with status code: 200 and content type: text/plain"),
        ("hello", Unavailable, "json parse error: json: cannot unmarshal string"),
        ("{hello", Unavailable, "json parse error: invalid character 'h' looking for beginning"),
        ([], Unavailable, "json: cannot unmarshal array"),
    ],
)
async def test_failed_responses_map_to_api_errors(
    server: WebhookServer, bundle: str, response: object, kind: type[ApiError], expected: str
) -> None:
    server.answer = lambda path, sent: response
    client = webhooks()
    with pytest.raises(kind, match=re.escape(expected)):
        await client.call({"url": server.url, "caBundle": bundle}, {}, 10)
    await client.close()
