"""Watchers receive all matching events, and only those, in the same order."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from typing import Any

import pytest

from tests.support.api_session import ApiSession, version_of
from tests.support.apiserver_process import ApiServerProcess

WRITERS = 4
WRITES = 12
WATCHERS = 6
INITIAL = "watch=1&resourceVersionMatch=NotOlderThan&sendInitialEvents"

Event = tuple[str, Any]


@pytest.fixture
def maps(namespace: str) -> str:
    return f"/api/v1/namespaces/{namespace}/configmaps"


def make(api: ApiSession, maps: str, name: str, **labels: str) -> Any:
    return api.post(maps, {"metadata": {"name": name, "labels": labels}, "data": {"turn": "0"}})


def take_events(events: Iterator[Event], count: int) -> list[tuple[str, int]]:
    return [(change, version_of(obj)) for change, obj in islice(events, count)]


@pytest.mark.core
def test_watches_from_any_resource_version_see_the_same_order(
    api: ApiSession, kube: ApiServerProcess, maps: str
) -> None:
    start = version_of(api.get(maps))

    def write(writer: int) -> None:
        session = ApiSession(kube)
        for write_index in range(WRITES):
            name = f"{maps}/map-{writer}-{write_index // 3}"
            match write_index % 3:
                case 0:
                    make(session, maps, name.rpartition("/")[2])
                case 1:
                    session.patch(name, {"data": {"turn": str(write_index)}})
                case _:
                    session.delete(name)
        session.close()

    def follow(after: int, count: int) -> list[tuple[str, int]]:
        with kube.watch(f"{maps}?watch=1&resourceVersion={after}") as events:
            return take_events(events, count)

    total = WRITERS * WRITES
    with ThreadPoolExecutor(WRITERS + WATCHERS) as pool:
        watchers = [pool.submit(follow, start, total) for _ in range(WATCHERS)]
        list(pool.map(write, range(WRITERS)))
        first, *others = [watcher.result() for watcher in watchers]
    versions = [version for _, version in first]
    assert versions == sorted(set(versions))
    assert all(other == first for other in others)
    for index in range(0, total, 7):
        assert follow(versions[index], total - index - 1) == first[index + 1 :]


def test_object_that_stops_matching_a_selector_emits_a_deleted_event(
    api: ApiSession, kube: ApiServerProcess, maps: str
) -> None:
    path = f"{maps}/moving"
    start = version_of(make(api, maps, "moving", team="a"))
    for labels, data in (("a", "1"), ("b", "2"), ("b", "3"), ("a", "4")):
        last = api.patch(path, {"metadata": {"labels": {"team": labels}}, "data": {"turn": data}})
    api.delete(path)
    selected = f"{maps}?watch=1&labelSelector=team%3Da&resourceVersion={start}"
    with kube.watch(selected) as events:
        received = [
            (change, obj["data"]["turn"], version_of(obj)) for change, obj in islice(events, 4)
        ]
    assert [(change, index) for change, index, _ in received] == [
        ("MODIFIED", "1"),
        ("DELETED", "1"),  # the last matching state, with the resourceVersion of the change
        ("ADDED", "4"),
        ("DELETED", "4"),
    ]
    versions = [each[2] for each in received]
    assert versions == [start + 1, start + 2, start + 4, version_of(last) + 1]


def test_node_name_field_selector_sees_pods_once_bound(
    api: ApiSession, kube: ApiServerProcess, namespace: str
) -> None:
    pods = f"/api/v1/namespaces/{namespace}/pods"
    spec = {"containers": [{"name": "main", "image": "nginx:1"}]}
    start = version_of(api.post(pods, {"metadata": {"name": "web"}, "spec": spec}))
    target = {"kind": "Node", "name": namespace}
    api.post(f"{pods}/web/binding", {"metadata": {"name": "web"}, "target": target})
    api.delete(f"{pods}/web?gracePeriodSeconds=0")
    node_watch = (
        f"/api/v1/pods?watch=1&resourceVersion={start}&fieldSelector=spec.nodeName%3D{namespace}"
    )
    with kube.watch(node_watch) as events:
        received = [(change, obj["spec"]["nodeName"]) for change, obj in islice(events, 3)]
    assert received == [(change, namespace) for change in ("ADDED", "MODIFIED", "DELETED")]


def test_single_object_is_watched_by_name(
    api: ApiSession, kube: ApiServerProcess, maps: str
) -> None:
    start = version_of(make(api, maps, "other"))
    for name in ("mine-too", "mine"):
        make(api, maps, name)
        api.delete(f"{maps}/{name}")
    by_path = maps.replace("/api/v1", "/api/v1/watch") + "/mine?"
    for path in (f"{maps}?watch=1&fieldSelector=metadata.name%3Dmine&", by_path):
        with kube.watch(f"{path}resourceVersion={start}") as events:
            received = [(change, obj["metadata"]["name"]) for change, obj in islice(events, 2)]
        assert received == [("ADDED", "mine"), ("DELETED", "mine")]


ALL = ["ADDED", "END", "BOOKMARK"]
EXPECTED_EVENTS = {
    "watch=1": ["ADDED"],
    "watch=true&resourceVersion=0": ["ADDED"],
    "watch=yes&allowWatchBookmarks=1&resourceVersion=0": ALL,
    "watch=1&resourceVersion={now}": [],
    "watch=1&resourceVersion={now}&allowWatchBookmarks=true": ["BOOKMARK"],
    "watch=1&resourceVersion={before}": ["ADDED"],
    "watch=1&resourceVersion={future}": [],
    f"{INITIAL}=true": ["ADDED"],
    f"{INITIAL}=true&allowWatchBookmarks=true": ALL,
    f"{INITIAL}=true&allowWatchBookmarks=true&resourceVersion=0": ALL,
    f"{INITIAL}=true&allowWatchBookmarks=true&resourceVersion={{now}}": ALL,
    f"{INITIAL}=false": [],
    f"{INITIAL}=false&resourceVersion={{before}}": ["ADDED"],
}
"""The events of each query within one second, for a collection of one object."""


def test_initial_events_depend_on_the_resource_version(
    api: ApiSession, kube: ApiServerProcess, maps: str
) -> None:
    now = version_of(make(api, maps, "there"))

    def follow(query: str) -> list[str]:
        filled = query.format(now=now, before=now - 1, future=now + 1_000)
        received = []
        with kube.watch(f"{maps}?{filled}&timeoutSeconds=1") as events:
            for change, obj in events:
                is_end = "k8s.io/initial-events-end" in obj["metadata"].get("annotations", {})
                received.append("END" if is_end else change)
                assert version_of(obj) >= now
        return received

    with ThreadPoolExecutor(len(EXPECTED_EVENTS)) as pool:
        actual = dict(zip(EXPECTED_EVENTS, pool.map(follow, EXPECTED_EVENTS), strict=True))
    assert actual == EXPECTED_EVENTS


@pytest.mark.parametrize(
    "query",
    ["resourceVersion=new", "timeoutSeconds=soon", "fieldSelector=data%3Dx", "labelSelector=%21"],
)
def test_watch_with_invalid_parameters_is_rejected(api: ApiSession, maps: str, query: str) -> None:
    assert api.expect_error(400, "GET", f"{maps}?watch=1&{query}")["reason"] == "BadRequest"
