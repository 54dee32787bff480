"""The lifecycle of CRDs and custom resources, through kubectl and over HTTP."""

import threading
import time
from collections.abc import Iterator

import pytest
import yaml

from tests.support.api_session import APPLY, MERGE, STRATEGIC, ApiSession, names_of
from tests.support.apiserver_process import ApiServerProcess
from tests.support.custom_resources import (
    DEFINITIONS,
    GROUP,
    condition,
    define,
    definition,
    resource,
    version,
)
from tests.support.kubectl_session import Session

WAIT_S = 30

TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"
PROTOBUF = "application/vnd.kubernetes.protobuf"

STRING = {"type": "string"}
SPEC = {"cronSpec": STRING, "image": STRING, "replicas": {"type": "integer"}}
STATUS = {"replicas": {"type": "integer"}, "labelSelector": STRING}
SCHEMA = {
    "type": "object",
    "properties": {
        "spec": {"type": "object", "properties": SPEC},
        "status": {"type": "object", "properties": STATUS},
    },
}
SCALE = {
    "specReplicasPath": ".spec.replicas",
    "statusReplicasPath": ".status.replicas",
    "labelSelectorPath": ".status.labelSelector",
}


@pytest.fixture(scope="module")
def api(kube: ApiServerProcess) -> Iterator[ApiSession]:
    session = ApiSession(kube)
    yield session
    session.close()


@pytest.mark.core
def test_custom_resource_works_with_kubectl_like_a_builtin(session: Session) -> None:
    columns = [
        {"name": "Spec", "type": "string", "jsonPath": ".spec.cronSpec"},
        {"name": "Replicas", "type": "integer", "jsonPath": ".spec.replicas", "priority": 1},
        {"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"},
    ]
    version_fields = {
        "additionalPrinterColumns": columns,
        "subresources": {"status": {}, "scale": SCALE},
        "selectableFields": [{"jsonPath": ".spec.image"}],
    }
    names = {"shortNames": ["ct"], "categories": ["all"]}
    crd = definition("crontabs", version(schema=SCHEMA, **version_fields), **names)
    session.write("crd.yaml", yaml.safe_dump(crd))
    one = resource("Crontab", "one", cronSpec="* * * * 5", image="a", replicas=1)
    session.write("one.yaml", yaml.safe_dump(one))
    session.play("""
$ kubectl create -f crd.yaml
customresourcedefinition.apiextensions.k8s.io/crontabs.stable.example.com created
$ kubectl wait --for=condition=Established crd/crontabs.stable.example.com
customresourcedefinition.apiextensions.k8s.io/crontabs.stable.example.com condition met
$ kubectl api-resources --api-group=stable.example.com
NAME       SHORTNAMES   APIVERSION              NAMESPACED   KIND
crontabs   ct           stable.example.com/v1   true         Crontab
$ kubectl apply -f one.yaml
crontab.stable.example.com/one created
$ kubectl get ct
NAME   SPEC        AGE
one    * * * * 5   …
$ kubectl scale ct/one --replicas=3
crontab.stable.example.com/one scaled
$ kubectl get ct -o wide --field-selector=spec.image=a
NAME   SPEC        REPLICAS   AGE
one    * * * * 5   3          …
$ kubectl get ct --field-selector=spec.image=b
No resources found in …
$ kubectl get ct --field-selector=spec.replicas=3
Error from server (BadRequest): …field label not supported: spec.replicas
[exit 1]
$ kubectl patch ct one --subresource=status --type=merge -p '{"status":{"replicas":2}}'
crontab.stable.example.com/one patched
$ kubectl get ct one -o jsonpath={.metadata.generation},{.spec.replicas},{.status.replicas}
2,3,2
$ kubectl get all
NAME                             SPEC        AGE
crontab.stable.example.com/one   * * * * 5   …
$ kubectl label ct one a=b
crontab.stable.example.com/one labeled
$ kubectl delete ct -l a=b
crontab.stable.example.com "one" deleted
$ kubectl delete crd crontabs.stable.example.com
customresourcedefinition.apiextensions.k8s.io "crontabs.stable.example.com" deleted
$ kubectl get ct
Error from server (NotFound): Unable to list "stable.example.com/v1, Resource=crontabs": …
[exit 1]
""")


def test_crd_is_served_and_removed_without_delay(api: ApiSession) -> None:
    for _ in range(3):
        path = define(api.server, "comets")
        api.post(path, resource("Comet", "one"))
        resources = api.get(f"/apis/{GROUP}/v1")["resources"]
        assert "comets" in {each["name"] for each in resources}
        api.delete(f"{DEFINITIONS}/comets.{GROUP}")
        deadline = time.monotonic() + WAIT_S
        while api.request("GET", f"{DEFINITIONS}/comets.{GROUP}").status != 404:
            assert time.monotonic() < deadline
        api.expect_error(404, "GET", path)


def test_custom_resource_finalizers_block_crd_deletion(api: ApiSession) -> None:
    path = define(api.server, "moons")
    finalized = resource("Moon", "held")
    finalized["metadata"]["finalizers"] = ["example.com/held"]
    api.post(path, finalized)
    api.post(path, resource("Moon", "free"))
    response = api.delete(f"{DEFINITIONS}/moons.{GROUP}")
    assert response["metadata"]["finalizers"] == ["customresourcecleanup.apiextensions.k8s.io"]
    deadline = time.monotonic() + WAIT_S
    while names_of(api.get(path)) != ["held"]:
        assert time.monotonic() < deadline
    crd_condition = condition(api.server, f"moons.{GROUP}", "Terminating")
    assert (crd_condition["status"], crd_condition["reason"]) == (
        "True",
        "InstanceDeletionInProgress",
    )
    error = api.expect_error(403, "POST", path, resource("Moon", "late"))
    assert error["message"] == (
        f'moons.{GROUP} "late" is forbidden: '
        "create not allowed while custom resource definition is terminating"
    )
    (discovered,) = (
        each for each in api.get(f"/apis/{GROUP}/v1")["resources"] if each["name"] == "moons"
    )
    assert "create" not in discovered["verbs"]
    api.patch(f"{path}/held", {"metadata": {"finalizers": None}})
    while api.request("GET", f"{DEFINITIONS}/moons.{GROUP}").status != 404:
        assert time.monotonic() < deadline


def test_crd_name_conflict_is_won_by_the_first_crd(api: ApiSession) -> None:
    define(api.server, "planets", shortNames=["pl"])
    api.post(DEFINITIONS, definition("plates", shortNames=["pl"]))
    crd_condition = condition(api.server, f"plates.{GROUP}", "NamesAccepted")
    assert (crd_condition["status"], crd_condition["reason"]) == ("False", "ShortNamesConflict")
    assert crd_condition["message"] == '"pl" is already in use'
    api.expect_error(404, "GET", f"/apis/{GROUP}/v1/plates")
    api.delete(f"{DEFINITIONS}/planets.{GROUP}")
    deadline = time.monotonic() + WAIT_S
    while api.request("GET", f"/apis/{GROUP}/v1/plates").status != 200:
        assert time.monotonic() < deadline


def test_watch_receives_events_and_ends_on_crd_deletion(
    api: ApiSession, kube: ApiServerProcess
) -> None:
    path = define(api.server, "stars")
    received: list[tuple[str, str]] = []
    started = threading.Event()

    def watch() -> None:
        with kube.watch(
            f"{path}?watch=1&sendInitialEvents=true&allowWatchBookmarks=true"
            "&resourceVersionMatch=NotOlderThan"
        ) as events:
            for type_, obj in events:
                started.set()
                received.append((type_, obj["metadata"].get("name", "")))

    thread = threading.Thread(target=watch)
    thread.start()
    assert started.wait(WAIT_S)
    api.post(path, resource("Star", "one", image="a"))
    api.patch(f"{path}/one", {"spec": {"image": "b"}})
    api.delete(f"{DEFINITIONS}/stars.{GROUP}")
    thread.join(WAIT_S)
    assert not thread.is_alive()
    assert [event for event in received if event[0] != "BOOKMARK"] == [
        ("ADDED", "one"),
        ("MODIFIED", "one"),
        ("DELETED", "one"),
    ]


def test_crd_versions_can_be_added_deprecated_and_unserved(api: ApiSession) -> None:
    path = define(api.server, "suns", version("v1"), version("v1beta1", deprecated=True))
    older = path.replace("/v1/", "/v1beta1/")
    api.post(older, resource("Sun", "one", "v1beta1", image="a"))
    assert api.get(f"{path}/one")["apiVersion"] == f"{GROUP}/v1"
    response = api.request("GET", older)
    assert response.warnings == (f"{GROUP}/v1beta1 Sun is deprecated; use {GROUP}/v1 Sun",)
    assert [item["apiVersion"] for item in response.body["items"]] == [f"{GROUP}/v1beta1"]
    crd = api.get(f"{DEFINITIONS}/suns.{GROUP}")
    crd["spec"]["versions"] = [version("v1", storage=False), version("v2", storage=True)]
    crd["spec"]["versions"].append(version("v1beta1", served=False))
    crd = api.put(f"{DEFINITIONS}/suns.{GROUP}", crd)
    assert crd["status"]["storedVersions"] == ["v1", "v2"]
    assert api.get(f"{path.replace('/v1/', '/v2/')}/one")["spec"] == {"image": "a"}
    api.expect_error(404, "GET", older)


def test_custom_resources_reject_protobuf_and_strategic_merge(
    api: ApiSession, kube: ApiServerProcess
) -> None:
    path = define(api.server, "dwarfs")
    created = api.post(path, resource("Dwarf", "one", image="a"))
    response = api.request("GET", f"{path}/one", accept=f"{PROTOBUF},application/json")
    assert (response.content_type, response.body) == ("application/json", created)
    connection = kube.connect()
    connection.request("GET", f"{path}/one", headers={"Accept": PROTOBUF})
    assert connection.getresponse().status == 406
    connection.close()
    partial = f"{PROTOBUF};as=PartialObjectMetadata;v=v1;g=meta.k8s.io"
    connection = kube.connect()
    connection.request("GET", f"{path}/one", headers={"Accept": partial})
    assert connection.getresponse().read().startswith(b"k8s\x00")
    connection.close()
    assert "kind: Dwarf" in api.request("GET", f"{path}/one", accept="application/yaml").body
    body = b"k8s\x00\n\x00"
    api.expect_error(400, "POST", path, body, content_type=PROTOBUF)
    error = api.expect_error(415, "PATCH", f"{path}/one", {}, content_type=STRATEGIC)
    assert error["message"].endswith(f"application/json-patch+json, {MERGE}, {APPLY}")
    table = api.get(path, accept=TABLE)
    assert [column["name"] for column in table["columnDefinitions"]] == ["Name", "Age"]


def test_api_version_kind_and_resource_version_are_validated(api: ApiSession) -> None:
    path = define(api.server, "rings")
    api.expect_error(400, "POST", path, {"metadata": {"name": "one"}})
    text = f"the API version in the data (v1) does not match the expected API version ({GROUP}/v1)"
    wrong = {**resource("Ring", "one"), "apiVersion": "v1"}
    assert api.expect_error(400, "POST", path, wrong)["message"] == text
    error = api.expect_error(422, "POST", path, resource("Rung", "one"))
    assert 'kind: Invalid value: "Rung": must be Ring' in error["message"]
    created = api.post(path, resource("Ring", "one"))
    del created["metadata"]["resourceVersion"]
    error = api.expect_error(422, "PUT", f"{path}/one", created)
    assert "metadata.resourceVersion" in error["message"]


def test_paginated_list_is_a_consistent_snapshot(api: ApiSession) -> None:
    path = define(api.server, "dusts")
    for number in range(5):
        api.post(path, resource("Dust", f"d{number}"))
    page = api.get(f"{path}?limit=2")
    api.delete(f"{path}/d3")
    names = names_of(page)
    rest = page
    while token := rest["metadata"].get("continue"):
        rest = api.get(f"{path}?limit=2&continue={token}")
        names += names_of(rest)
    assert names == [f"d{number}" for number in range(5)]
    api.delete(path)
    assert names_of(api.get(path)) == []
