"""Read consistency: resourceVersion, resourceVersionMatch, limit and continue tokens.

Source: Kubernetes documentation, API concepts, "Semantics for get and list".
"""

from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
import pytest

from pybernetes.rpc.etcd import rpc_pb2 as etcd_pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as etcd_grpc
from tests.support.api_session import ApiSession, names_of, version_of
from tests.support.apiserver_process import ApiServerProcess

COUNT = 6


@pytest.fixture
def maps(api: ApiSession, namespace: str) -> str:
    path = f"/api/v1/namespaces/{namespace}/configmaps"
    for number in range(COUNT):
        api.post(path, {"metadata": {"name": f"map-{number}"}})
    return path


@pytest.mark.parametrize(
    ("query", "is_old", "count", "has_more"),
    [
        ("", False, 5, False),
        ("limit=2", False, 2, True),
        ("limit=9", False, 5, False),
        ("resourceVersion={now}", False, 5, False),
        ("resourceVersion={old}", False, 5, False),
        ("resourceVersion={old}&limit=2", True, 2, True),
        ("resourceVersion={old}&resourceVersionMatch=Exact", True, 6, False),
        ("resourceVersion={old}&resourceVersionMatch=Exact&limit=4", True, 4, True),
        ("resourceVersion={old}&resourceVersionMatch=NotOlderThan", False, 5, False),
        ("resourceVersion={old}&resourceVersionMatch=NotOlderThan&limit=2", False, 2, True),
        ("resourceVersion=0&resourceVersionMatch=NotOlderThan", False, 5, False),
    ],
)
def test_list_honors_resource_version_and_match(
    api: ApiSession, maps: str, query: str, is_old: bool, count: int, has_more: bool
) -> None:
    old = version_of(api.get(maps))
    api.delete(f"{maps}/map-0")
    now = version_of(api.get(maps))
    page = api.get(f"{maps}?{query.format(old=old, now=now)}")
    assert (version_of(page), len(page["items"])) == (old if is_old else now, count)
    assert ("map-0" in names_of(page)) == is_old
    remaining = (6 if is_old else 5) - count
    metadata = page["metadata"]
    assert ("continue" in metadata, metadata.get("remainingItemCount", 0)) == (has_more, remaining)
    if has_more:
        rest = api.get(f"{maps}?continue={metadata['continue']}")
        assert (version_of(rest), len(rest["items"])) == (version_of(page), remaining)


def test_reads_observe_the_latest_write(api: ApiSession, maps: str) -> None:
    for attempt in range(20):
        written = api.patch(f"{maps}/map-1", {"data": {"turn": str(attempt)}})
        assert api.get(f"{maps}/map-1?resourceVersion={version_of(written)}") == written
        assert api.get(f"{maps}/map-1") == written
        items = api.get(f"{maps}?resourceVersion={version_of(written)}")["items"]
        assert written in [{"kind": "ConfigMap", "apiVersion": "v1"} | item for item in items]


@pytest.mark.core
def test_future_resource_version_times_out(
    api: ApiSession, kube: ApiServerProcess, maps: str
) -> None:
    now = version_of(api.get(maps))
    future = f"resourceVersion={now + 1_000}"
    follow = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan"

    def refused(path: str) -> tuple[int, Any]:
        return kube.request("GET", path)

    paths = [f"{maps}/map-1?{future}", f"{maps}?{future}", f"{maps}?{future}&limit=1"]
    with ThreadPoolExecutor(4) as pool:
        watched = pool.submit(refused, f"{maps}?{follow}&{future}")
        responses = list(pool.map(refused, paths))
    status, event = watched.result()
    # a watch that has started reports the error as an event
    assert (status, event["type"]) == (200, "ERROR")
    for status, response in [*responses, (504, event["object"])]:
        assert (status, response["code"], response["reason"]) == (504, 504, "Timeout")
        expected = f"Timeout: Too large resource version: {now + 1_000}, current: "
        assert response["message"].startswith(expected)
        assert response["details"]["retryAfterSeconds"] == 1
        [cause] = response["details"]["causes"]
        assert cause["reason"] == "ResourceVersionTooLarge"


def test_list_continues_after_compaction_with_the_new_token(
    api: ApiSession, kube: ApiServerProcess, maps: str
) -> None:
    first = api.get(f"{maps}?resourceVersion={version_of(api.get(maps))}&limit=2")
    token = first["metadata"]["continue"]
    api.delete(f"{maps}/map-3")
    with grpc.insecure_channel(f"127.0.0.1:{kube.store_port}") as channel:
        request = etcd_pb.CompactionRequest(revision=version_of(api.get(maps)))
        etcd_grpc.KVStub(channel).Compact(request)
    exact = f"{maps}?resourceVersion={version_of(first)}&resourceVersionMatch=Exact"
    assert api.expect_error(410, "GET", exact)["reason"] == "Expired"
    expired = api.expect_error(410, "GET", f"{maps}?limit=2&continue={token}")
    assert expired["reason"] == "Expired"
    second = api.get(f"{maps}?limit=2&continue={expired['metadata']['continue']}")
    assert names_of(second) == ["map-2", "map-4"]
    assert version_of(second) > version_of(first)
    assert second["metadata"]["remainingItemCount"] == 1
    last = api.get(f"{maps}?limit=2&continue={second['metadata']['continue']}")
    assert (names_of(last), version_of(last)) == (["map-5"], version_of(second))


def test_continue_token_expires_after_compaction(kube: ApiServerProcess, maps: str) -> None:
    other = kube.new_replica()
    other.flags = ("--compaction-interval-s=0.2",)
    other.start_apiserver()
    try:
        session = ApiSession(other)
        token = session.get(f"{maps}?limit=2")["metadata"]["continue"]
        response = None
        for attempt in range(1_000):  # compaction cannot be observed directly, so poll
            session.patch(f"{maps}/map-1", {"data": {"turn": str(attempt)}})
            response = session.request("GET", f"{maps}?limit=2&continue={token}")
            if response.status != 200:
                break
        assert response is not None
        assert (response.status, response.body["reason"]) == (410, "Expired")
        rest = session.get(f"{maps}?continue={response.body['metadata']['continue']}")
        assert names_of(rest) == [f"map-{number}" for number in range(2, COUNT)]
        session.close()
    finally:
        other.stop_all()


@pytest.mark.parametrize("path", ["/version?", "/api/v1/nodes?limit=1&"])
def test_timeout_parameter_must_be_a_duration(api: ApiSession, path: str) -> None:
    for limit in ("3m", "0s", "1h30m"):
        api.get(f"{path}timeout={limit}")
    refused = api.expect_error(400, "GET", f"{path}timeout=soon")
    cause = 'time: invalid duration "soon"'
    assert refused["message"] == f"invalid timeout specified in the request URL - {cause}"
