"""Every kind supports every verb, and watches report the changes."""

from pathlib import Path

import pytest

from pybernetes.machinery.releases import NEWEST
from tests.support.api_session import STRATEGIC, ApiSession, names_of
from tests.support.apiserver_process import ApiServerProcess
from tests.support.sample_kinds import SampleKind, sample_kinds

KINDS = sample_kinds(Path(__file__).parent / "kinds.yaml", NEWEST)
VERBS = ["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"]
TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"
METADATA = "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io"
METADATA_LIST = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io"

every_kind = pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.resource)


def remove_finalizers(api: ApiSession, kind: SampleKind, path: str) -> None:
    """Remove the finalizers, as their controllers would."""
    api.request("PATCH", path, {"metadata": {"finalizers": None}}, content_type=STRATEGIC)


def remove(api: ApiSession, kind: SampleKind, path: str) -> None:
    api.delete(path)
    remove_finalizers(api, kind, path)
    assert api.expect_error(404, "GET", path)["reason"] == "NotFound"


@pytest.mark.sampled
@every_kind
def test_kind_is_discovered_with_all_verbs(api: ApiSession, kind: SampleKind) -> None:
    if kind.root.startswith("/apis"):
        group = kind.group_version.partition("/")[0]
        assert group in {each["name"] for each in api.get("/apis")["groups"]}
        versions = api.get(f"/apis/{group}")["versions"]
        assert kind.group_version in {each["groupVersion"] for each in versions}
    resources = {each["name"]: each for each in api.get(kind.root)["resources"]}
    assert sorted(resources[kind.plural]["verbs"]) == VERBS
    assert resources[kind.plural]["namespaced"] == kind.namespaced


@pytest.mark.sampled
@every_kind
def test_object_supports_every_verb_and_emits_watch_events(
    api: ApiSession, kube: ApiServerProcess, kind: SampleKind, namespace: str
) -> None:
    collection = kind.collection(namespace)
    label = f"life={namespace}"
    version = api.get(collection)["metadata"]["resourceVersion"]
    created = api.post(collection, kind.make(1, namespace, life=namespace))
    metadata = created["metadata"]
    assert metadata["uid"]
    assert metadata["creationTimestamp"]
    path = f"{collection}/{metadata['name']}"
    assert api.get(path) == created
    for list_path in (collection, kind.all_namespaces):
        response = api.get(f"{list_path}?labelSelector={label}")
        assert response["kind"] == f"{created['kind']}List"
        assert names_of(response) == [metadata["name"]]

    # Go clients send unset fields as null.
    patched = api.patch(
        path, {"metadata": {"creationTimestamp": None, "labels": {"patched": "true"}}}
    )
    assert patched["metadata"]["creationTimestamp"] == metadata["creationTimestamp"]
    assert patched["metadata"]["labels"]["patched"] == "true"
    assert patched["metadata"]["uid"] == metadata["uid"]
    if kind.plural != "endpointslices":  # label changes bump an EndpointSlice's generation
        assert patched["metadata"].get("generation") == metadata.get("generation")
    assert patched["metadata"]["resourceVersion"] != metadata["resourceVersion"]
    patched["metadata"]["annotations"] = {"updated": "true"}
    updated = api.put(path, patched)
    assert updated["metadata"]["annotations"]["updated"] == "true"
    assert api.expect_error(409, "PUT", path, patched)["reason"] == "Conflict"
    duplicate = api.expect_error(409, "POST", collection, kind.make(1, namespace))
    assert duplicate["reason"] == "AlreadyExists"

    remove(api, kind, path)
    events = f"{collection}?watch=1&resourceVersion={version}&labelSelector={label}"
    event_types = []
    with kube.watch(events) as watched:
        for change, response in watched:
            event_types.append(change)
            assert response["metadata"]["name"] == metadata["name"]
            if change == "DELETED":
                break
    assert event_types[:3] == ["ADDED", "MODIFIED", "MODIFIED"]
    # deletionTimestamp updates, for kinds with finalizers
    assert set(event_types[3:-1]) <= {"MODIFIED"}


@pytest.mark.sampled
@every_kind
def test_delete_collection_honors_the_label_selector(
    api: ApiSession, kind: SampleKind, namespace: str
) -> None:
    collection = kind.collection(namespace)
    for number, group in ((1, "goes"), (2, "goes"), (3, "stays")):
        body = kind.make(number, namespace, group=f"{namespace}-{group}")
        api.post(collection, body)
        name = body["metadata"]["name"]
        labels = {"group": f"{namespace}-{group}", "more": "yes"}
        api.patch(f"{collection}/{name}", {"metadata": {"labels": labels}})
    selected = f"{collection}?labelSelector=more,group={namespace}"
    deleted = names_of(api.get(f"{selected}-goes"))
    assert len(deleted) == 2
    api.delete(f"{selected}-goes")
    for name in deleted:
        remove_finalizers(api, kind, f"{collection}/{name}")
    assert api.get(f"{selected}-goes")["items"] == []
    [remaining] = names_of(api.get(f"{selected}-stays"))
    remove(api, kind, f"{collection}/{remaining}")


def test_delete_collection_rejects_conflicting_propagation_options(
    api: ApiSession, namespace: str
) -> None:
    maps = f"/api/v1/namespaces/{namespace}/configmaps"
    api.post(maps, {"metadata": {"name": "kept"}})
    options = {"orphanDependents": False, "propagationPolicy": "Background"}
    assert api.expect_error(422, "DELETE", maps, options)["reason"] == "Invalid"
    assert "kept" in names_of(api.get(maps))


@pytest.mark.sampled
@every_kind
def test_dry_run_stores_nothing(api: ApiSession, kind: SampleKind, namespace: str) -> None:
    collection = kind.collection(namespace)
    body = kind.make(4, namespace)
    path = f"{collection}/{body['metadata']['name']}"
    dry = api.post(f"{collection}?dryRun=All", body)
    assert dry["metadata"]["name"] == body["metadata"]["name"]
    api.expect_error(404, "GET", path)
    created = api.post(collection, body)
    changed = api.patch(f"{path}?dryRun=All", {"metadata": {"labels": {"dry": "run"}}})
    assert changed["metadata"]["labels"]["dry"] == "run"
    api.delete(f"{path}?dryRun=All")
    assert api.get(path) == created
    remove(api, kind, path)


@pytest.mark.sampled
@every_kind
def test_object_is_served_as_table_and_partial_metadata(
    api: ApiSession, kind: SampleKind, namespace: str
) -> None:
    collection = kind.collection(namespace)
    created = api.post(collection, kind.make(5, namespace, shown=namespace))
    selected = f"{collection}?labelSelector=shown={namespace}"
    path = f"{collection}/{created['metadata']['name']}"
    table = api.get(selected, TABLE)
    assert (table["kind"], table["apiVersion"]) == ("Table", "meta.k8s.io/v1")
    [row] = table["rows"]
    assert len(row["cells"]) == len(table["columnDefinitions"]) + (kind.plural == "ipaddresses")
    assert row["object"]["kind"] == "PartialObjectMetadata"
    [single] = api.get(path, TABLE)["rows"]  # the Age cell may differ a second later
    assert (single["cells"][0], single["object"]) == (row["cells"][0], row["object"])
    only = {"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1"}
    assert api.get(path, METADATA) == {**only, "metadata": created["metadata"]}
    [item] = api.get(selected, METADATA_LIST)["items"]
    assert item["metadata"] == created["metadata"]
    remove(api, kind, path)
