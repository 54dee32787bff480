"""Every page and watch message fits a gRPC client with default limits, and none loses an object."""

import base64
import random
from collections.abc import Callable, Iterator
from contextlib import closing
from itertools import islice
from typing import Any, NamedTuple

import grpc
import orjson
import pytest
from google.protobuf.message_factory import GetMessageClass

from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.rpc.objects.v1_pb2_grpc import ObjectsStub
from pybernetes.schema import wire
from tests.support import custom_resources
from tests.support.api_session import ApiSession
from tests.support.apiserver_process import ADMIN, running_apiserver
from tests.support.custom_resources import DEFINITIONS, GROUP
from tests.support.typed_client import TIMEOUT_S, TypedClient
from tests.support.waiting import until
from tests.support.webhook_server import WebhookServer

CLIENT_BYTES_MAX = 4 << 20
LIST_BYTES = 9 << 20
"""About the size of each list in its largest encoding: three pages."""
DEFAULT_BYTES = 300_000


class Clients(NamedTuple):
    rest: ApiSession
    objects: ObjectsStub
    typed: TypedClient


class Page(NamedTuple):
    names: list[str]
    token: str
    remaining: int
    size_bytes: int


Lister = Callable[..., Page]
"""Takes a continue token, and the other fields of the request as keywords."""


@pytest.fixture(scope="module")
def clients(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Clients]:
    with running_apiserver(tmp_path_factory.mktemp("pages"), "pybernetes") as server:
        files = server.certificates[ADMIN]
        pems = (path.read_bytes() for path in (files.ca, files.key, files.cert))
        credentials = grpc.ssl_channel_credentials(*pems)
        address = f"127.0.0.1:{server.grpc_port}"
        with (
            grpc.secure_channel(address, credentials, [("grpc.enable_http_proxy", 0)]) as channel,
            closing(ApiSession(server)) as rest,
        ):
            yield Clients(rest, ObjectsStub(channel), TypedClient(channel))


def random_sizes(rng: random.Random, largest: int) -> Iterator[int]:
    """Yield sizes that add up to LIST_BYTES."""
    total = 0
    while total < LIST_BYTES:
        size = rng.choice((rng.randrange(1, 2000), rng.randrange(1, largest), largest))
        total += size
        yield size


def name_in(item: bytes, clients: Clients, message: str) -> str:
    """Return the name of an object in JSON, or in the protobuf `message`."""
    if item.startswith(b"{"):
        return str(orjson.loads(item)["metadata"]["name"])
    message_class = GetMessageClass(clients.typed.pool.FindMessageTypeByName(message))
    return str(message_class.FromString(wire.message_of(item)).metadata.name)


def listers(clients: Clients, ref: pb.ResourceRef, kind: str = "") -> Iterator[Lister]:
    """Yield every way to list a resource. `kind` is that of a resource of the core group."""

    def generic(payload: Any) -> Lister:
        def page(token: str, *, limit: int, version: str, selector: str) -> Page:
            request = pb.ListRequest(ref=ref, payload=payload, limit=limit)
            request.resource_version = version
            request.selection.label_selector = selector
            setattr(request, "continue", token)
            reply = clients.objects.List(request, timeout=TIMEOUT_S)
            names = [name_in(item, clients, f"kube.core.v1.{kind}") for item in reply.items]
            following = getattr(reply, "continue")
            return Page(names, following, reply.remaining_item_count, reply.ByteSize())

        return page

    def typed(is_custom: bool) -> Lister:
        def page(token: str, *, limit: int, version: str, selector: str) -> Page:
            request: dict[str, Any] = {"namespace": ref.namespace, "continue": token}
            request |= {"limit": limit, "resourceVersion": version, "labelSelector": selector}
            if is_custom:
                resource = {"group": ref.group, "version": ref.version, "resource": ref.resource}
                request["resource"] = resource
                reply = clients.typed("rpc.v1.CustomResources/List", request)
                names = [orjson.loads(item)["metadata"]["name"] for item in reply.items]
            else:
                reply = clients.typed(f"core.v1.{kind}s/List", request)
                names = [item.metadata.name for item in reply.items]
            following = getattr(reply.metadata, "continue")
            return Page(names, following, reply.metadata.remainingItemCount, reply.ByteSize())

        return page

    yield generic(pb.PAYLOAD_JSON)
    yield generic(pb.PAYLOAD_METADATA)
    yield typed(is_custom=True)
    if kind:
        yield typed(is_custom=False)
        yield generic(pb.PAYLOAD_PROTOBUF)


def check(clients: Clients, ref: pb.ResourceRef, names: list[str], kind: str = "") -> None:
    """List from the cache, from the store and with a selector, and then watch."""
    revision = clients.rest.get("/api/v1/namespaces")["metadata"]["resourceVersion"]
    largest_page_bytes = 0
    for list_page in listers(clients, ref, kind):
        for version, selector in (("", ""), (revision, ""), ("", "!absent")):
            page = list_page("", limit=500, version=version, selector=selector)
            seen = [*page.names]
            while page.token:
                assert page.remaining == (0 if selector else len(names) - len(seen))
                largest_page_bytes = max(largest_page_bytes, page.size_bytes)
                page = list_page(page.token, limit=500, version="", selector=selector)
                seen += page.names
            assert seen == names
    assert CLIENT_BYTES_MAX / 2 < largest_page_bytes <= CLIENT_BYTES_MAX
    request = pb.WatchRequest(ref=ref, allow_batches=True)
    messages = clients.objects.Watch(request, timeout=TIMEOUT_S)
    events = (event for message in messages for event in (message, *message.following))
    watched = [name_in(event.object, clients, "") for event in islice(events, len(names))]
    messages.cancel()
    assert sorted(watched) == names


def create_all(clients: Clients, path: str, bodies: Iterator[dict[str, Any]]) -> list[str]:
    names = []
    for number, body in enumerate(bodies):
        names.append(f"item-{number:04}")
        clients.rest.post(path, {**body, "metadata": {"name": names[-1]}})
    return names


def config_map(size: int) -> dict[str, Any]:
    return {"data": {"text": "x" * size}}


def secret(size: int) -> dict[str, Any]:
    return {"data": {"bytes": base64.b64encode(bytes(size)).decode()}}


def pod_template(size: int) -> dict[str, Any]:
    container = {"name": "main", "image": "app", "args": ["x" * 1000] * (size // 1000)}
    return {"template": {"spec": {"containers": [container]}}}


@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.parametrize(
    ("kind", "body"),
    [("ConfigMap", config_map), ("Secret", secret), ("PodTemplate", pod_template)],
)
def test_pages_of_built_in_kinds_fit(
    clients: Clients, kind: str, body: Callable[[int], dict[str, Any]], seed: int
) -> None:
    rng = random.Random(seed)
    plural = f"{kind.lower()}s"
    namespace = f"{plural}-{seed}"
    clients.rest.server.add_namespace(namespace)
    sizes = random_sizes(rng, largest=rng.choice((100_000, 1_000_000)))
    names = create_all(clients, f"/api/v1/namespaces/{namespace}/{plural}", map(body, sizes))
    check(clients, pb.ResourceRef(version="v1", resource=plural, namespace=namespace), names, kind)


def test_pages_fit_with_defaults_that_are_added_on_read(clients: Clients) -> None:
    clients.rest.server.add_namespace("default")
    path = custom_resources.define(clients.rest.server, "defaulteds")
    empty = custom_resources.resource("Defaulted", "")
    names = create_all(clients, path, iter([empty] * (LIST_BYTES // DEFAULT_BYTES)))
    text = {"type": "string", "default": "x" * DEFAULT_BYTES}
    schema = {"type": "object", "properties": {"text": text}}
    change = {"spec": {"versions": [custom_resources.version("v1", schema)]}}
    clients.rest.patch(f"{DEFINITIONS}/defaulteds.{GROUP}", change)
    until(lambda: "text" in clients.rest.get(f"{path}/{names[0]}"))
    check(clients, pb.ResourceRef(group=GROUP, version="v1", resource="defaulteds"), names)


def inflate(_path: str, review: dict[str, Any]) -> object:
    """Convert objects to a version that has a text of `spec.size` bytes."""
    request = review["request"]
    converted = [
        {**each, "apiVersion": request["desiredAPIVersion"], "text": "x" * each["spec"]["size"]}
        for each in request["objects"]
    ]
    result = {"status": "Success"}
    response = {"uid": request["uid"], "result": result, "convertedObjects": converted}
    return {"apiVersion": review["apiVersion"], "kind": review["kind"], "response": response}


def test_pages_of_a_converted_version_fit(clients: Clients, tmp_path: Any) -> None:
    clients.rest.server.add_namespace("default")
    versions = (custom_resources.version("v1"), custom_resources.version("v2"))
    path = custom_resources.define(clients.rest.server, "inflateds", *versions)
    sizes = random_sizes(random.Random(3), largest=1_000_000)
    bodies = (custom_resources.resource("Inflated", "", size=size) for size in sizes)
    names = create_all(clients, path, bodies)
    with WebhookServer(tmp_path, inflate) as webhook:
        ca_bundle = base64.b64encode(webhook.files.ca.read_bytes()).decode()
        config = {"url": webhook.url, "caBundle": ca_bundle}
        settings = {"clientConfig": config, "conversionReviewVersions": ["v1"]}
        change = {"spec": {"conversion": {"strategy": "Webhook", "webhook": settings}}}
        clients.rest.patch(f"{DEFINITIONS}/inflateds.{GROUP}", change)
        until(lambda: "text" in clients.rest.get(f"{path.replace('/v1/', '/v2/')}/{names[0]}"))
        check(clients, pb.ResourceRef(group=GROUP, version="v2", resource="inflateds"), names)
