"""List and watch are consistent: a reflector converges to the server's state."""

from concurrent.futures import ThreadPoolExecutor
from random import Random
from typing import Any

import pytest

from tests.support.api_session import ApiSession, version_of
from tests.support.apiserver_process import ApiServerProcess

WRITERS = 3
WRITES = 30
NAMES = 8
TEAMS = ("a", "b")
LAST = "zz-last"

Versions = dict[str, int]
"""The resourceVersion of each object, by name."""


def write(kube: ApiServerProcess, maps: str, seed: int) -> None:
    """Randomly create, relabel, patch and delete ConfigMaps, concurrently with other writers."""
    random = Random(seed)
    api = ApiSession(kube)
    for round_index in range(WRITES):
        name = f"map-{random.randrange(NAMES):02}"
        metadata = {"name": name, "labels": {"team": random.choice(TEAMS)}}
        match random.randrange(4):
            case 0:
                api.request("DELETE", f"{maps}/{name}")
            case 1:
                api.request("POST", maps, {"metadata": metadata})
            case _:
                body = {"metadata": metadata, "data": {"turn": f"{seed}-{round_index}"}}
                api.request(
                    "PATCH", f"{maps}/{name}", body, content_type="application/merge-patch+json"
                )
    api.close()


def versions(objects: list[Any]) -> Versions:
    return {obj["metadata"]["name"]: version_of(obj) for obj in objects}


def list_in_pages(api: ApiSession, path: str, limit: int) -> tuple[Versions, str]:
    """List page by page; return the objects' versions and the list's resourceVersion."""
    page = api.get(f"{path}&limit={limit}")
    version = page["metadata"]["resourceVersion"]
    items = page["items"]
    while token := page["metadata"].get("continue"):
        page = api.get(f"{path}&limit={limit}&continue={token}")
        assert page["metadata"]["resourceVersion"] == version
        items += page["items"]
    return versions(items), version


def follow(kube: ApiServerProcess, path: str, cache: Versions, version: str) -> Versions:
    """Apply watch events after `version` to the cache until the sentinel object appears."""
    with kube.watch(f"{path}&watch=1&resourceVersion={version}", 30) as events:
        for change, obj in events:
            [(name, object_version)] = versions([obj]).items()
            assert object_version > int(version)
            version = str(object_version)
            assert (name in cache) == (change != "ADDED")
            if change == "DELETED":
                del cache[name]
            else:
                cache[name] = object_version
            if name == LAST:
                break
    return cache


@pytest.mark.core
@pytest.mark.parametrize("seed", range(2))
def test_reflector_converges_to_the_server_state(
    api: ApiSession, kube: ApiServerProcess, namespace: str, seed: int
) -> None:
    maps = f"/api/v1/namespaces/{namespace}/configmaps"
    selections = [
        f"{maps}?labelSelector=",
        f"{maps}?labelSelector=team%3Da",
        f"{maps}?labelSelector=team%20notin%20%28a%29",
        f"{maps}?fieldSelector=metadata.name%21%3Dmap-03",
    ]

    def reflect(path: str, limit: int) -> Versions:
        session = ApiSession(kube)
        cache, version = list_in_pages(session, path, limit)
        session.close()
        return follow(kube, path, cache, version)

    with ThreadPoolExecutor(WRITERS + 2 * len(selections)) as pool:
        writers = [pool.submit(write, kube, maps, seed * 10 + n) for n in range(WRITERS)]
        cases = [(path, limit) for path in selections for limit in (2, 500)]
        reflectors = [pool.submit(reflect, *each) for each in cases]
        for writer in writers:
            writer.result()
        api.post(maps, {"metadata": {"name": LAST, "labels": {"team": "a"}}})
        api.patch(f"{maps}/{LAST}", {"metadata": {"labels": {"team": "c"}}})
        for (path, _), reflector in zip(cases, reflectors, strict=True):
            cache = reflector.result()
            actual = versions(api.get(path)["items"])
            assert cache.pop(LAST, 0) <= actual.pop(LAST, 1 << 62)
            assert cache == actual
