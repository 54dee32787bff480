"""What the proxy reads from bodies, compared with the API server's own encodings."""

import orjson
import pytest

from pybernetes.machinery.resource import Json
from pybernetes.schema import scheme, wire
from pybernetes.testbed.proxy import messages
from pybernetes.testbed.proxy.messages import Content
from pybernetes.transport.http.query import NO_QUERY, Query

PODS = "/api/v1/namespaces/shop/pods"


def protobuf(kind: str, tree: Json) -> bytes:
    type_ = scheme.load().kind("", "v1", kind)
    assert type_ is not None
    return wire.wrap("v1", kind, wire.encode(type_, tree))


@pytest.mark.parametrize(
    ("metadata", "expected"),
    [
        ({"name": "web", "resourceVersion": "7"}, Content("web", revision=7)),
        ({"generateName": "web-"}, Content("", "web-")),
        ({"name": "web-x7k2p", "generateName": "web-"}, Content("web-x7k2p", "web-")),
        ({"name": "web-0", "generateName": "web-"}, Content("web-0")),
        ({"generateName": "a" * 70}, Content("", "a" * 58)),
        (
            {"deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": ["a/b"]},
            Content(is_terminating=True, has_finalizers=True),
        ),
    ],
)
def test_metadata_is_the_same_in_every_encoding(metadata: Json, expected: Content) -> None:
    tree = {"metadata": metadata}
    bodies = (orjson.dumps(tree), protobuf("Pod", tree), b"metadata: " + orjson.dumps(metadata))
    assert [messages.content_of(body) for body in bodies] == [expected] * 3


@pytest.mark.parametrize(
    "body", [b"", b"{", b"[1]", b'{"metadata": 3}', b"a: [", b"\xff\xfe", b"k8s\0\x12\xff"]
)
def test_a_malformed_body_has_no_content(body: bytes) -> None:
    assert messages.content_of(body) == Content()


@pytest.mark.parametrize(
    ("path", "query", "is_write"),
    [
        (PODS, NO_QUERY, True),
        (PODS, Query([("dryRun", "All")]), False),
        (f"{PODS}/web/eviction", NO_QUERY, True),
        (f"{PODS}/web/exec", NO_QUERY, False),
        ("/apis/authorization.k8s.io/v1/subjectaccessreviews", NO_QUERY, False),
    ],
)
def test_a_post_is_a_write_if_it_stores_something(path: str, query: Query, is_write: bool) -> None:
    assert messages.describe("POST", path, query, b"{}").is_write is is_write


@pytest.mark.parametrize(("options", "is_write"), [({}, True), ({"dryRun": ["All"]}, False)])
def test_a_delete_asks_for_a_dry_run_in_its_body(options: Json, is_write: bool) -> None:
    for body in (orjson.dumps(options), protobuf("DeleteOptions", options)):
        for query in (NO_QUERY, Query([("dryRun", "All")])):
            assert messages.describe("DELETE", f"{PODS}/web", query, body).is_write is is_write


@pytest.mark.parametrize("is_protobuf", [False, True])
def test_events_are_taken_whole_however_they_arrive(is_protobuf: bool) -> None:
    pod = {"metadata": {"resourceVersion": "7"}}
    added = orjson.dumps({"type": "ADDED", "object": pod}) + b"\n"
    if is_protobuf:
        added = wire.watch_frame("ADDED", protobuf("Pod", pod))
    stream = added + messages.expired_event(is_protobuf=is_protobuf)
    for cut in range(len(stream)):
        buffer = bytearray()
        events = []
        for chunk in (stream[:cut], stream[cut:]):
            buffer += chunk
            events += messages.take_events(buffer, is_protobuf=is_protobuf)
        read = [messages.read_event(each, is_protobuf=is_protobuf) for each in events]
        assert (read, b"".join(events)) == ([("ADDED", 7), ("ERROR", 0)], stream)
