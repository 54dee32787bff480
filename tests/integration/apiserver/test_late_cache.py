"""While the watch of the store is late, reads stay current, and /readyz says why."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from itertools import islice

import grpc
import orjson
import pytest

from pybernetes.component.tls import channel_credentials
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.rpc.objects import v1_pb2_grpc as pb_grpc
from tests.support.api_session import names_of, version_of
from tests.support.apiserver_process import ADMIN, BOB, ApiServerProcess

MAPS = "/api/v1/namespaces/default/configmaps"
OPTIONS = [("grpc.enable_http_proxy", 0)]


class WatchDelay(grpc.GenericRpcHandler):
    """A proxy in front of the store that can hold back the responses of watches."""

    def __init__(self, channel):
        self._channel = channel
        self.is_open = threading.Event()
        self.is_open.set()

    def service(self, details):
        def forward(requests, context):
            call = self._channel.stream_stream(details.method)(until_cancelled(requests))
            context.add_callback(call.cancel)
            try:
                for response in call:
                    if details.method.endswith("/Watch"):
                        self.is_open.wait()
                    yield response
            except grpc.RpcError as error:
                context.abort(error.code(), error.details())

        return grpc.stream_stream_rpc_method_handler(forward)


def until_cancelled(requests):
    with suppress(grpc.RpcError):
        yield from requests


@pytest.fixture(
    params=[
        pytest.param(("pybernetes", "grpcio"), marks=pytest.mark.core),
        ("pybernetes", "h2"),
        pytest.param(("etcd", "grpcio"), marks=pytest.mark.needs("etcd")),
    ],
    ids="-".join,
)
def delayed(request, tmp_path, monkeypatch):
    engine, transport = request.param
    monkeypatch.setenv("PYBERNETES_TRANSPORT", transport)
    server = ApiServerProcess(tmp_path, engine)
    with (
        grpc.insecure_channel(f"127.0.0.1:{server.store_port}", OPTIONS) as channel,
        ThreadPoolExecutor(64) as threads,
    ):
        delay = WatchDelay(channel)
        proxy = grpc.server(threads, handlers=[delay])
        try:
            server.start_store()
            server.store_port = proxy.add_insecure_port("127.0.0.1:0")
            proxy.start()
            server.start_apiserver()
            yield server, delay
        finally:
            server.stop_all()
            delay.is_open.set()
            proxy.stop(0).wait()


def create(server, name, **labels):
    status, created = server.request("POST", MAPS, {"metadata": {"name": name, "labels": labels}})
    assert status == 201, created
    return created


def get_over_grpc(server, name):
    credentials = channel_credentials(server.certificates[ADMIN])
    ref = pb.ResourceRef(version="v1", resource="configmaps", namespace="default", name=name)
    with grpc.secure_channel(f"127.0.0.1:{server.grpc_port}", credentials, OPTIONS) as channel:
        return orjson.loads(pb_grpc.ObjectsStub(channel).Get(pb.GetRequest(ref=ref)).object)


def get_text(server, path, user=ADMIN):
    with closing(server.connect(user)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()


def test_reads_without_a_resource_version_fall_back_to_the_store(delayed):
    server, delay = delayed
    create(server, "deleted")
    assert names_of(server.request("GET", MAPS)[1]) == ["deleted"]
    delay.is_open.clear()
    server.request("DELETE", f"{MAPS}/deleted")
    first = create(server, "first")
    second = create(server, "second", chosen="yes")

    with ThreadPoolExecutor(16) as threads:  # each of these waits for the cache

        def read(suffix):
            return threads.submit(server.request, "GET", MAPS + suffix)

        found = read("/first")
        missing = read("/deleted")
        everything = read("")
        selected = read("?labelSelector=chosen")
        page = read("?limit=1")
        stale = read("?resourceVersion=0")
        versioned = read(f"/first?resourceVersion={version_of(first)}")
        with_bookmarks = read("?watch=1&allowWatchBookmarks=true")
        over_grpc = threads.submit(get_over_grpc, server, "first")
        forbidden = threads.submit(get_text, server, f"{MAPS}/first", BOB)
        readiness = threads.submit(get_text, server, "/readyz")
        reason = threads.submit(get_text, server, "/readyz/informer-sync")

    assert found.result() == (200, first)
    assert over_grpc.result() == first
    assert [each.result()[0] for each in (missing, forbidden, versioned)] == [404, 403, 504]
    _, event = with_bookmarks.result()
    assert (event["type"], event["object"]["code"]) == ("ERROR", 504)
    assert names_of(everything.result()[1]) == ["first", "second"]
    assert version_of(everything.result()[1]) >= version_of(second)
    assert names_of(selected.result()[1]) == ["second"]
    assert names_of(stale.result()[1]) == ["deleted"]
    token = page.result()[1]["metadata"]["continue"]
    assert names_of(server.request("GET", f"{MAPS}?limit=1&continue={token}")[1]) == ["second"]

    failed = [line for line in readiness.result()[1].splitlines() if line.startswith("[-]")]
    assert failed == ["[-]informer-sync failed: reason withheld"]
    assert "the watch cache is more than 2 s behind the store" in reason.result()[1]
    assert get_text(server, "/livez") == (200, "ok")

    create(server, "third")
    delay.is_open.set()
    assert names_of(server.request("GET", MAPS)[1]) == ["first", "second", "third"]


def test_watches_without_a_resource_version_start_and_miss_nothing(delayed):
    server, delay = delayed
    create(server, "cached")
    assert names_of(server.request("GET", MAPS)[1]) == ["cached"]
    delay.is_open.clear()
    create(server, "late")
    only_new = "&sendInitialEvents=false&resourceVersionMatch=NotOlderThan"
    with (
        server.watch(f"{MAPS}?watch=1") as all_events,
        server.watch(f"{MAPS}?watch=1{only_new}") as new_events,
    ):
        create(server, "new")
        delay.is_open.set()
        assert added(all_events, 3) == ["cached", "late", "new"]
        assert added(new_events, 1) == ["new"]


def added(events, count):
    """Return the names of the objects that the next events add."""
    return [obj["metadata"]["name"] for kind, obj in islice(events, count) if kind == "ADDED"]
