"""The REST API over raw HTTP: resourceVersions, lists, watches, errors, media types,
authentication.
"""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from tests.support.apiserver_process import (
    BOB_TOKEN,
    ApiServerProcess,
    running_apiserver,
)

pytestmark = pytest.mark.quick

MAPS = "/api/v1/namespaces/default/configmaps"
TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json"


ETCD = pytest.param("etcd", marks=[pytest.mark.needs("etcd"), pytest.mark.long])


@pytest.fixture(scope="module", params=[ETCD, "pybernetes"])
def api(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[ApiServerProcess]:
    with running_apiserver(tmp_path_factory.mktemp("api"), request.param) as server:
        yield server


def config_map(name: str, labels: dict[str, str] | None = None, **data: str) -> dict[str, Any]:
    metadata: dict[str, Any] = {"name": name}
    if labels:
        metadata["labels"] = labels
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}


def create(api: ApiServerProcess, *args: Any, **data: str) -> dict[str, Any]:
    status, created = api.request("POST", MAPS, config_map(*args, **data))
    assert status == 201, created
    result: dict[str, Any] = created
    return result


def version(obj: dict[str, Any]) -> str:
    resource_version: str = obj["metadata"]["resourceVersion"]
    return resource_version


def test_update_with_a_stale_resource_version_conflicts(api: ApiServerProcess) -> None:
    created = create(api, "versions", a="1")
    created["data"] = {"a": "2"}
    status, updated = api.request("PUT", f"{MAPS}/versions", created)
    assert (status, updated["data"]) == (200, {"a": "2"})
    status, error = api.request("PUT", f"{MAPS}/versions", created)
    assert (status, error["reason"]) == (409, "Conflict")
    assert error["details"] == {"name": "versions", "kind": "configmaps"}
    status, unchanged = api.request("PUT", f"{MAPS}/versions", updated)
    assert version(unchanged) == version(updated)


def test_concurrent_patches_are_all_applied(api: ApiServerProcess) -> None:
    create(api, "contended")

    def patch(number: int) -> int:
        body = {"data": {f"key-{number}": "x"}}
        headers = {"Content-Type": "application/merge-patch+json"}
        return api.request("PATCH", f"{MAPS}/contended", body, headers=headers)[0]

    with ThreadPoolExecutor(8) as pool:
        assert set(pool.map(patch, range(24))) == {200}
    _, config_map = api.request("GET", f"{MAPS}/contended")
    assert len(config_map["data"]) == 24


def test_cluster_ips_and_node_ports_are_allocated_uniquely(api: ApiServerProcess) -> None:
    def create_service(number: int) -> dict[str, Any]:
        spec = {"type": "NodePort", "ports": [{"port": 80}]}
        body = {"metadata": {"name": f"svc-{number}"}, "spec": spec}
        status, created = api.request("POST", "/api/v1/namespaces/default/services", body)
        assert status == 201, created
        result: dict[str, Any] = created["spec"]
        return result

    with ThreadPoolExecutor(8) as pool:
        specs = list(pool.map(create_service, range(32)))
    assert len({spec["clusterIP"] for spec in specs}) == 32
    assert len({spec["ports"][0]["nodePort"] for spec in specs}) == 32


def test_generate_name_yields_unique_names(api: ApiServerProcess) -> None:
    body = {"metadata": {"generateName": "made-"}}
    names = {api.request("POST", MAPS, body)[1]["metadata"]["name"] for _ in range(5)}
    assert len(names) == 5
    assert all(name.startswith("made-") and len(name) == 10 for name in names)


def test_paginated_list_is_a_consistent_snapshot(api: ApiServerProcess) -> None:
    for number in range(7):
        create(api, f"page-{number}", {"paged": "yes"})
    names: list[str] = []
    path = f"{MAPS}?labelSelector=paged&limit=3"
    _, first = api.request("GET", path)
    create(api, "page-9", {"paged": "yes"})
    page = first
    while True:
        names += [item["metadata"]["name"] for item in page["items"]]
        assert version(page) == version(first)
        token = page["metadata"].get("continue")
        if not token:
            break
        _, page = api.request("GET", f"{path}&continue={token}")
    assert names == [f"page-{number}" for number in range(7)]
    exact = f"{MAPS}?labelSelector=paged&resourceVersionMatch=Exact&resourceVersion="
    _, old = api.request("GET", exact + version(first))
    assert len(old["items"]) == 7


def test_field_selectors_filter_and_unknown_fields_are_rejected(api: ApiServerProcess) -> None:
    create(api, "chosen")
    _, body = api.request("GET", f"{MAPS}?fieldSelector=metadata.name=chosen")
    assert [item["metadata"]["name"] for item in body["items"]] == ["chosen"]
    status, error = api.request("GET", f"{MAPS}?fieldSelector=data.x=1")
    assert status == 400
    assert '"data.x" is not a known field selector' in error["message"]


def test_watch_resumes_from_a_resource_version(api: ApiServerProcess) -> None:
    start = version(create(api, "watched", a="1"))
    with api.watch(f"{MAPS}?watch=1&resourceVersion={start}") as events:
        headers = {"Content-Type": "application/merge-patch+json"}
        api.request("PATCH", f"{MAPS}/watched", {"data": {"a": "2"}}, headers=headers)
        api.request("DELETE", f"{MAPS}/watched")
        kind, obj = next(events)
        assert (kind, obj["data"]) == ("MODIFIED", {"a": "2"})
        kind, deleted = next(events)
        assert (kind, deleted["data"]) == ("DELETED", {"a": "2"})
        assert int(version(deleted)) > int(version(obj))


def test_watch_selector_turns_updates_into_added_and_deleted(api: ApiServerProcess) -> None:
    start = version(create(api, "turning", {"on": "no"}))
    headers = {"Content-Type": "application/merge-patch+json"}
    query = f"watch=1&labelSelector=on%3Dyes&resourceVersion={start}"
    with api.watch(f"{MAPS}?{query}") as events:
        for value in ("yes", "no"):
            patch = {"metadata": {"labels": {"on": value}}}
            api.request("PATCH", f"{MAPS}/turning", patch, headers=headers)
        assert [next(events)[0], next(events)[0]] == ["ADDED", "DELETED"]


def test_watch_list_ends_initial_events_with_a_bookmark(api: ApiServerProcess) -> None:
    create(api, "initial", {"initial": "yes"})
    query = (
        "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan"
        "&allowWatchBookmarks=true&labelSelector=initial&timeoutSeconds=2"
    )
    with api.watch(f"{MAPS}?{query}") as events:
        kind, obj = next(events)
        assert (kind, obj["metadata"]["name"]) == ("ADDED", "initial")
        kind, bookmark = next(events)
        assert kind == "BOOKMARK"
        assert bookmark["metadata"]["annotations"] == {"k8s.io/initial-events-end": "true"}
        create(api, "initial-2", {"initial": "yes"})
        assert next(events)[0] == "ADDED"
        kind, last = next(events)  # sent just before the watch times out
        assert kind == "BOOKMARK"
        assert int(version(last)) > int(version(bookmark))
        assert list(events) == []


def test_table_and_partial_object_metadata_are_negotiated(api: ApiServerProcess) -> None:
    create(api, "tabled", a="1")
    _, table = api.request("GET", f"{MAPS}/tabled", headers={"Accept": TABLE})
    assert table["kind"] == "Table"
    assert table["rows"][0]["cells"][:2] == ["tabled", 1]
    partial = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io"
    _, list_body = api.request("GET", MAPS, headers={"Accept": partial})
    assert list_body["kind"] == "PartialObjectMetadataList"
    assert "data" not in list_body["items"][0]


def test_unknown_media_types_are_rejected(api: ApiServerProcess) -> None:
    assert api.request("GET", MAPS, headers={"Accept": "image/png"})[0] == 406
    status, error = api.request("POST", MAPS, b"x", headers={"Content-Type": "text/csv"})
    assert (status, error["reason"]) == (415, "UnsupportedMediaType")
    headers = {"Content-Type": "application/apply-patch+cbor"}
    status, error = api.request("PATCH", f"{MAPS}/x", b"{}", headers=headers)
    assert (status, error["reason"]) == (415, "UnsupportedMediaType")
    assert api.request("POST", MAPS, b"{")[0] == 400
    yaml = b"metadata:\n  name: from-yaml\ndata: {day: '2026-01-01'}\n"
    assert api.request("POST", MAPS, yaml, headers={"Content-Type": "application/yaml"})[0] == 201


def test_oversized_body_is_rejected(api: ApiServerProcess) -> None:
    status, error = api.request("POST", MAPS, config_map("big", a="x" * (4 << 20)))
    assert (status, error["reason"]) == (413, "RequestEntityTooLarge")


def test_a_dry_run_changes_nothing(api: ApiServerProcess) -> None:
    status, created = api.request("POST", f"{MAPS}?dryRun=All", config_map("dry"))
    assert (status, created["metadata"]["name"]) == (201, "dry")
    assert api.request("GET", f"{MAPS}/dry")[0] == 404
    create(api, "wet")
    assert api.request("DELETE", f"{MAPS}/wet?dryRun=All")[0] == 200
    assert api.request("GET", f"{MAPS}/wet")[0] == 200


def test_only_a_dry_run_may_create_an_object_with_a_resource_version(api: ApiServerProcess) -> None:
    copy = {"metadata": {"name": "copy", "resourceVersion": "7"}}
    assert api.request("POST", f"{MAPS}?dryRun=All", copy)[0] == 201
    status, error = api.request("POST", MAPS, copy)
    assert status == 400
    assert error["message"] == "resourceVersion should not be set on objects to be created"


def test_a_collection_is_deleted_by_selector(api: ApiServerProcess) -> None:
    create(api, "sweep-1", {"sweep": "yes"})
    create(api, "sweep-2", {"sweep": "no"})
    status, list_body = api.request("DELETE", f"{MAPS}?labelSelector=sweep%3Dyes")
    assert (status, [item["metadata"]["name"] for item in list_body["items"]]) == (200, ["sweep-1"])
    assert api.request("GET", f"{MAPS}/sweep-2")[0] == 200


def test_delete_checks_preconditions(api: ApiServerProcess) -> None:
    create(api, "guarded")
    options = {"preconditions": {"uid": "another"}}
    status, error = api.request("DELETE", f"{MAPS}/guarded", options)
    assert (status, error["reason"]) == (409, "Conflict")
    status, response = api.request("DELETE", f"{MAPS}/guarded")
    assert (status, response["status"], response["details"]["name"]) == (200, "Success", "guarded")


def test_anonymous_user_can_only_read_health_and_version(api: ApiServerProcess) -> None:
    assert api.request("GET", "/readyz", user=None) == (200, "ok")
    assert api.request("GET", "/version", user=None)[1]["gitVersion"] == "v1.36.0"
    status, error = api.request("GET", MAPS, user=None)
    assert (status, error["message"]) == (401, "Unauthorized")
    bad_token = {"Authorization": "Bearer nonsense"}
    assert api.request("GET", "/api", user=None, headers=bad_token)[0] == 401


def test_bearer_token_authenticates_its_user(api: ApiServerProcess) -> None:
    headers = {"Authorization": f"Bearer {BOB_TOKEN}"}
    path = "/apis/authentication.k8s.io/v1/selfsubjectreviews"
    status, review = api.request("POST", path, {}, user=None, headers=headers)
    assert status == 201
    assert review["status"]["userInfo"] == {
        "username": "bob",
        "uid": "uid-1",
        "groups": ["dev", "ops", "system:authenticated"],
    }
    status, error = api.request("GET", f"{MAPS}/x", user=None, headers=headers)
    assert (status, error["reason"]) == (403, "Forbidden")
    token_review = {"spec": {"token": BOB_TOKEN}}
    _, review = api.request("POST", "/apis/authentication.k8s.io/v1/tokenreviews", token_review)
    assert review["status"]["authenticated"] is True


def test_unknown_paths_return_404_and_wrong_methods_405(api: ApiServerProcess) -> None:
    status, missing = api.request("GET", "/apis/apps/v1/namespaces/default/gadgets")
    assert (status, missing["reason"]) == (404, "NotFound")
    assert missing["message"] == "the server could not find the requested resource"
    assert api.request("GET", "/nonsense") == (404, "404 page not found\n")
    assert api.request("PUT", MAPS, {})[0] == 405


def test_core_and_events_api_share_the_same_events(api: ApiServerProcess) -> None:
    event = {
        "metadata": {"name": "happened"},
        "eventTime": "2026-01-01T00:00:00.000000Z",
        "regarding": {"kind": "Pod", "namespace": "default", "name": "p"},
        "reason": "Because",
        "action": "Doing",
        "note": "It happened.",
        "type": "Normal",
        "reportingController": "example.com/test",
        "reportingInstance": "test-1",
    }
    path = "/apis/events.k8s.io/v1/namespaces/default/events"
    status, created = api.request("POST", path, event)
    assert (status, created.get("note")) == (201, "It happened.")
    _, old = api.request("GET", "/api/v1/namespaces/default/events/happened")
    assert (old["message"], old["involvedObject"]["name"]) == ("It happened.", "p")


@pytest.mark.invariant
def test_data_and_watches_survive_store_and_apiserver_restarts(api: ApiServerProcess) -> None:
    created = create(api, "kept")
    api.kill("store")
    api.start_store()
    assert api.request("GET", f"{MAPS}/kept")[0] == 200
    start = version(create(api, "after"))
    with api.watch(f"{MAPS}?watch=1&resourceVersion={start}") as events:
        create(api, "after-2")
        assert next(events)[1]["metadata"]["name"] == "after-2"
    api.kill("apiserver")
    api.start_apiserver()
    _, body = api.request("GET", f"{MAPS}/kept")
    assert body == created
    assert api.stop("apiserver") == 0
    api.start_apiserver()
    with api.watch(f"{MAPS}?watch=1&resourceVersion={start}") as events:
        kind, obj = next(events)
    assert (kind, obj["metadata"]["name"]) == ("ADDED", "after-2")


def test_invalid_writes_return_the_same_status_as_kubernetes(api: ApiServerProcess) -> None:
    def error_of(method: str, path: str, body: Any, **options: Any) -> tuple[int, str]:
        status, response = api.request(method, path, body, **options)
        return status, response["message"]

    assert error_of("POST", f"{MAPS}?dryRun=Foo", {}) == (
        422,
        'CreateOptions.meta.k8s.io "" is invalid: dryRun: Unsupported value: ["Foo"]: '
        'supported values: "All"',
    )
    assert error_of("PUT", f"{MAPS}/a?fieldValidation=Wrong", {}) == (
        422,
        'UpdateOptions.meta.k8s.io "" is invalid: fieldValidation: Unsupported value: "Wrong": '
        'supported values: "", "Ignore", "Strict", "Warn"',
    )
    assert error_of("PUT", f"{MAPS}/a", {"data": {}}) == (
        400,
        "the name of the object (a based on URL) was undeterminable: name must be provided",
    )
    ipv6_service = {
        "metadata": {"name": "a"},
        "spec": {"ipFamilies": ["IPv6"], "ports": [{"port": 80}]},
    }
    assert error_of("POST", "/api/v1/namespaces/default/services?dryRun=All", ipv6_service) == (
        422,
        'Service "a" is invalid: spec.ipFamilies[0]: Invalid value: "IPv6": '
        "not configured on this cluster",
    )
    spec = {"containers": [{"name": "c", "image": "i", "env": [{"value": "v"}]}]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": spec}
    path = "/api/v1/namespaces/default/pods/a?fieldManager=m"
    assert error_of(
        "PATCH", path, pod, headers={"Content-Type": "application/apply-patch+yaml"}
    ) == (
        422,
        'Pod "a" is invalid: spec.containers[0].env[0].name: Required value',
    )
