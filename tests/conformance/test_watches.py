"""Watchers receive all matching events, and only those, in the same order."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from typing import Any

import pytest

from tests.support.api_session import ApiSession, version_of
from tests.support.apiserver_process import ApiServerProcess

WRITERS, WRITES, WATCHERS = 4, 12, 6
INITIAL = "watch=1&resourceVersionMatch=NotOlderThan&sendInitialEvents"

Event = tuple[str, Any]


@pytest.fixture
def maps(namespace: str) -> str:
    return f"/api/v1/namespaces/{namespace}/configmaps"


def make(api: ApiSession, maps: str, name: str, **labels: str) -> Any:
    return api.post(maps, {"metadata": {"name": name, "labels": labels}, "data": {"turn": "0"}})


def told(events: Iterator[Event], count: int) -> list[tuple[str, int]]:
    return [(change, version_of(obj)) for change, obj in islice(events, count)]


def test_watches_begun_at_any_moment_tell_the_same_in_the_same_order(
    api: ApiSession, kube: ApiServerProcess, maps: str
) -> None:
    start = version_of(api.get(maps))

    def write(writer: int) -> None:
        mine = ApiSession(kube)
        for turn in range(WRITES):
            name = f"{maps}/map-{writer}-{turn // 3}"
            match turn % 3:
                case 0:
                    make(mine, maps, name.rpartition("/")[2])
                case 1:
                    mine.patch(name, {"data": {"turn": str(turn)}})
                case _:
                    mine.delete(name)
        mine.close()

    def follow(after: int, count: int) -> list[tuple[str, int]]:
        with kube.watch(f"{maps}?watch=1&resourceVersion={after}") as events:
            return told(events, count)

    total = WRITERS * WRITES
    with ThreadPoolExecutor(WRITERS + WATCHERS) as pool:
        watchers = [pool.submit(follow, start, total) for _ in range(WATCHERS)]
        list(pool.map(write, range(WRITERS)))
        first, *others = [watcher.result() for watcher in watchers]
    versions = [seen for _, seen in first]
    assert versions == sorted(set(versions))
    assert all(other == first for other in others)
    for place in range(0, total, 7):
        assert follow(versions[place], total - place - 1) == first[place + 1 :]


def test_a_selection_is_told_what_it_had_when_an_object_leaves_it(
    api: ApiSession, kube: ApiServerProcess, maps: str
) -> None:
    path = f"{maps}/moving"
    start = version_of(make(api, maps, "moving", team="a"))
    for labels, data in (("a", "1"), ("b", "2"), ("b", "3"), ("a", "4")):
        last = api.patch(path, {"metadata": {"labels": {"team": labels}}, "data": {"turn": data}})
    api.delete(path)
    selected = f"{maps}?watch=1&labelSelector=team%3Da&resourceVersion={start}"
    with kube.watch(selected) as events:
        seen = [(change, obj["data"]["turn"], version_of(obj)) for change, obj in islice(events, 4)]
    assert [(change, turn) for change, turn, _ in seen] == [
        ("MODIFIED", "1"),
        ("DELETED", "1"),  # the last matching state, with the resourceVersion of the change
        ("ADDED", "4"),
        ("DELETED", "4"),
    ]
    versions = [each[2] for each in seen]
    assert versions == [start + 1, start + 2, start + 4, version_of(last) + 1]


def test_a_field_selector_brings_pods_to_the_node_that_gets_them(
    api: ApiSession, kube: ApiServerProcess, namespace: str
) -> None:
    pods = f"/api/v1/namespaces/{namespace}/pods"
    spec = {"containers": [{"name": "main", "image": "nginx:1"}]}
    start = version_of(api.post(pods, {"metadata": {"name": "web"}, "spec": spec}))
    api.post(f"{pods}/web/binding", {"target": {"kind": "Node", "name": namespace}})
    api.delete(f"{pods}/web?gracePeriodSeconds=0")
    mine = f"/api/v1/pods?watch=1&resourceVersion={start}&fieldSelector=spec.nodeName%3D{namespace}"
    with kube.watch(mine) as events:
        seen = [(change, obj["spec"]["nodeName"]) for change, obj in islice(events, 2)]
    assert seen == [("ADDED", namespace), ("DELETED", namespace)]


def test_one_object_is_watched_by_its_name(
    api: ApiSession, kube: ApiServerProcess, maps: str
) -> None:
    start = version_of(make(api, maps, "other"))
    for name in ("mine-too", "mine"):
        make(api, maps, name)
        api.delete(f"{maps}/{name}")
    by_path = maps.replace("/api/v1", "/api/v1/watch") + "/mine?"
    for path in (f"{maps}?watch=1&fieldSelector=metadata.name%3Dmine&", by_path):
        with kube.watch(f"{path}resourceVersion={start}") as events:
            seen = [(change, obj["metadata"]["name"]) for change, obj in islice(events, 2)]
        assert seen == [("ADDED", "mine"), ("DELETED", "mine")]


ALL = ["ADDED", "END", "BOOKMARK"]
BEGINNINGS = {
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


def test_a_watch_begins_where_its_version_says(
    api: ApiSession, kube: ApiServerProcess, maps: str
) -> None:
    now = version_of(make(api, maps, "there"))

    def follow(query: str) -> list[str]:
        filled = query.format(now=now, before=now - 1, future=now + 1_000)
        seen = []
        with kube.watch(f"{maps}?{filled}&timeoutSeconds=1") as events:
            for change, obj in events:
                ends = "k8s.io/initial-events-end" in obj["metadata"].get("annotations", {})
                seen.append("END" if ends else change)
                assert version_of(obj) >= now
        return seen

    with ThreadPoolExecutor(len(BEGINNINGS)) as pool:
        found = dict(zip(BEGINNINGS, pool.map(follow, BEGINNINGS), strict=True))
    assert found == BEGINNINGS


@pytest.mark.parametrize(
    "query",
    ["resourceVersion=new", "timeoutSeconds=soon", "fieldSelector=data%3Dx", "labelSelector=%21"],
)
def test_a_watch_that_makes_no_sense_is_refused(api: ApiSession, maps: str, query: str) -> None:
    assert api.refused(400, "GET", f"{maps}?watch=1&{query}")["reason"] == "BadRequest"
