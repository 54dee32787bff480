"""The Kubernetes protobuf encoding, as Go clients use it, decoded with google.protobuf."""

import gzip
import json
from collections.abc import Iterator
from http.client import HTTPResponse
from random import Random
from typing import Any

import orjson
import pytest

from pybernetes.machinery.resource import Json
from pybernetes.schema import scheme, wire
from tests.support import kube_messages
from tests.support.apiserver_process import ApiServerProcess, running_apiserver
from tests.support.kube_messages import decode_body, encode_body
from tests.support.random_trees import tree_of

PROTOBUF = "application/vnd.kubernetes.protobuf"
STREAM = f"{PROTOBUF};stream=watch"
MAPS = "/api/v1/namespaces/default/configmaps"
PODS = "/api/v1/namespaces/default/pods"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
PARTIAL = f"{PROTOBUF};as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
PARTIAL_LIST = f"{PROTOBUF};as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServerProcess]:
    with running_apiserver(tmp_path_factory.mktemp("api"), "pybernetes") as server:
        yield server


def send(
    api: ApiServerProcess, method: str, path: str, body: Any = None, **headers: str
) -> tuple[HTTPResponse, bytes]:
    connection = api.connect()
    try:
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        raw = encode_body(body) if isinstance(body, dict) else body
        connection.request(
            method, path, raw, {"Accept": PROTOBUF, "Content-Type": PROTOBUF, **named}
        )
        response = connection.getresponse()
        return response, response.read()
    finally:
        connection.close()


def spoken(api: ApiServerProcess, method: str, path: str, body: Any = None, **headers: str) -> Json:
    response, raw = send(api, method, path, body, **headers)
    assert response.getheader("content-type") == PROTOBUF, raw
    return {"code": response.status, **decode_body(raw)}


def config_map(name: str, **data: str) -> Json:
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data}


def deployment(name: str) -> Json:
    labels = {"app": name}
    container = {"name": "c", "image": "i", "resources": {"limits": {"cpu": "500m"}}}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name},
        "spec": {
            "replicas": 0,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
        },
    }


def test_every_verb_speaks_protobuf(api: ApiServerProcess) -> None:
    made = spoken(api, "POST", DEPLOYMENTS, deployment("web"))
    assert (made["code"], made["spec"]["replicas"]) == (201, 0)
    assert made["spec"]["template"]["spec"]["containers"][0]["terminationMessagePolicy"] == "File"

    found = spoken(api, "GET", f"{DEPLOYMENTS}/web")
    _, as_json = api.request("GET", f"{DEPLOYMENTS}/web")
    assert found["metadata"]["uid"] == as_json["metadata"]["uid"]
    assert decode_body(encode_body(as_json)) == {key: found[key] for key in found if key != "code"}

    as_json["spec"]["replicas"] = 2
    updated = spoken(api, "PUT", f"{DEPLOYMENTS}/web", as_json)
    assert (updated["code"], updated["spec"]["replicas"]) == (200, 2)

    patch = orjson.dumps({"spec": {"replicas": 3}})
    merge = "application/merge-patch+json"
    patched = spoken(api, "PATCH", f"{DEPLOYMENTS}/web", patch, Content_Type=merge)
    assert patched["spec"]["replicas"] == 3

    scale = spoken(api, "GET", f"{DEPLOYMENTS}/web/scale")
    assert (scale["kind"], scale["spec"]["replicas"]) == ("Scale", 3)
    scale["spec"]["replicas"] = 1
    scaled = spoken(api, "PUT", f"{DEPLOYMENTS}/web/scale", scale)
    assert scaled["spec"]["replicas"] == 1

    listed = spoken(api, "GET", DEPLOYMENTS)
    assert (listed["apiVersion"], listed["kind"]) == ("apps/v1", "DeploymentList")
    assert [item["metadata"]["name"] for item in listed["items"]] == ["web"]
    assert listed["items"][0]["spec"] == spoken(api, "GET", f"{DEPLOYMENTS}/web")["spec"]

    options = {"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Background"}
    gone = spoken(api, "DELETE", f"{DEPLOYMENTS}/web", options)
    assert (gone["kind"], gone["status"]) == ("Status", "Success")
    assert gone["details"]["name"] == "web"


def test_a_collection_is_deleted_and_returned(api: ApiServerProcess) -> None:
    for name in ("c-1", "c-2"):
        body = config_map(name)
        body["metadata"]["labels"] = {"doomed": "yes"}
        assert spoken(api, "POST", MAPS, body)["code"] == 201
    gone = spoken(api, "DELETE", f"{MAPS}?labelSelector=doomed")
    assert [item["metadata"]["name"] for item in gone["items"]] == ["c-1", "c-2"]
    assert spoken(api, "GET", f"{MAPS}?labelSelector=doomed").get("items") is None


def test_errors_are_statuses_in_protobuf(api: ApiServerProcess) -> None:
    missing = spoken(api, "GET", f"{MAPS}/nobody")
    assert (missing["code"], missing["reason"]) == (404, "NotFound")
    assert missing["details"] == {"name": "nobody", "kind": "configmaps"}
    wrong = deployment("Wrong_Name")
    invalid = spoken(api, "POST", DEPLOYMENTS, wrong)
    assert invalid["code"] == 422
    assert invalid["details"]["causes"][0]["field"] == "metadata.name"


def test_an_error_is_json_to_those_who_accept_nothing_of_ours(api: ApiServerProcess) -> None:
    response, raw = send(api, "GET", MAPS, Accept="text/html")
    assert response.status == 406
    assert orjson.loads(raw)["message"] == (
        "only the following media types are accepted: "
        "application/json, application/yaml, application/vnd.kubernetes.protobuf"
    )


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"k8s",
        b"k8s\0",
        b"{}",
        b"k8s\0\xff\xff",
        wire.wrap("v1", "ConfigMap", b"\x0a\xff\xff\xff\xff\x0f"),
        wire.wrap("v1", "ConfigMap", b"\x0a\x03ab"),
        wire.wrap("v1", "Pod", b""),
        wire.wrap("v2", "ConfigMap", b""),
        b"\x1f\x8b\x08\x00",
    ],
)
def test_malformed_bodies_are_bad_requests(api: ApiServerProcess, body: bytes) -> None:
    refused = spoken(api, "POST", MAPS, body)
    assert (refused["code"], refused["reason"]) == (400, "BadRequest")


def frames(response: HTTPResponse) -> Iterator[tuple[str, Json]]:
    while head := response.read(4):
        frame = response.read(int.from_bytes(head, "big"))
        event = kube_messages.classes()["kube.meta.v1.WatchEvent"].FromString(frame)
        yield event.type, decode_body(event.object.raw)


def watched(api: ApiServerProcess, path: str, accept: str) -> list[tuple[str, Json]]:
    connection = api.connect()
    try:
        connection.request("GET", path, headers={"Accept": accept})
        response = connection.getresponse()
        assert response.status == 200
        assert response.getheader("content-type") == STREAM
        return list(frames(response))
    finally:
        connection.close()


def test_watches_are_frames_of_protobuf(api: ApiServerProcess) -> None:
    start = spoken(api, "GET", MAPS)["metadata"]["resourceVersion"]
    for body in (config_map("seen", a="1"), config_map("seen", a="2")):
        method, path = ("POST", MAPS) if body["data"]["a"] == "1" else ("PUT", f"{MAPS}/seen")
        spoken(api, method, path, body)
    spoken(api, "DELETE", f"{MAPS}/seen")
    path = f"{MAPS}?watch=1&resourceVersion={start}&timeoutSeconds=1&allowWatchBookmarks=1"
    events = watched(api, path, STREAM)
    assert [type_ for type_, _ in events[:3]] == ["ADDED", "MODIFIED", "DELETED"]
    assert [obj["data"] for _, obj in events[:3]] == [{"a": "1"}, {"a": "2"}, {"a": "2"}]
    assert {obj["kind"] for _, obj in events} == {"ConfigMap"}
    assert all(type_ == "BOOKMARK" for type_, _ in events[3:])

    partial = watched(api, path, f"{PARTIAL},{PROTOBUF}")
    assert partial[0][1]["kind"] == "PartialObjectMetadata"
    assert partial[0][1]["metadata"]["name"] == "seen"


def test_the_initial_state_ends_with_its_bookmark(api: ApiServerProcess) -> None:
    spoken(api, "POST", MAPS, config_map("initial"))
    path = (
        f"{MAPS}?watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan"
        "&allowWatchBookmarks=true&timeoutSeconds=1"
    )
    events = watched(api, path, STREAM)
    assert ("ADDED", "initial") in [(type_, obj["metadata"].get("name")) for type_, obj in events]
    ended = [obj["metadata"].get("annotations") for type_, obj in events if type_ == "BOOKMARK"]
    assert {"k8s.io/initial-events-end": "true"} in ended


def test_watches_do_not_come_as_yaml(api: ApiServerProcess) -> None:
    response, raw = send(api, "GET", f"{MAPS}?watch=1", Accept="application/yaml")
    assert response.status == 406
    assert b"application/json, application/vnd.kubernetes.protobuf" in raw


def test_metadata_alone_comes_in_protobuf(api: ApiServerProcess) -> None:
    spoken(api, "POST", MAPS, config_map("partial", a="1"))
    one = spoken(api, "GET", f"{MAPS}/partial", Accept=PARTIAL)
    assert (one["apiVersion"], one["kind"]) == ("meta.k8s.io/v1", "PartialObjectMetadata")
    assert one["metadata"]["name"] == "partial"
    assert "data" not in one
    many = spoken(api, "GET", MAPS, Accept=PARTIAL_LIST)
    assert many["kind"] == "PartialObjectMetadataList"
    assert "partial" in [item["metadata"]["name"] for item in many["items"]]


def test_metadata_of_one_and_of_many_are_not_confused(api: ApiServerProcess) -> None:
    for path, accept in ((MAPS, PARTIAL), (f"{MAPS}/x", PARTIAL_LIST)):
        response, raw = send(api, "GET", path, Accept=accept)
        assert response.status == 406
        assert b"you requested PartialObjectMetadata" in raw


def test_tables_are_not_made_in_protobuf(api: ApiServerProcess) -> None:
    table = f"{PROTOBUF};as=Table;g=meta.k8s.io;v=v1"
    assert send(api, "GET", MAPS, Accept=table)[0].status == 406
    response, raw = send(api, "GET", MAPS, Accept=f"{table},application/json")
    assert (response.status, orjson.loads(raw)["kind"]) == (200, "ConfigMapList")


def test_a_list_of_many_segments_comes_whole_plain_and_compressed(api: ApiServerProcess) -> None:
    names = [f"many-{number:03}" for number in range(300)]
    for name in names:
        body = config_map(name, text="x" * 1000)
        body["metadata"]["labels"] = {"many": "yes"}
        assert api.request("POST", MAPS, body)[0] == 201
    plain = spoken(api, "GET", MAPS)
    found = {item["metadata"]["name"] for item in plain["items"]}
    assert found >= set(names)
    selected = spoken(api, "GET", f"{MAPS}?labelSelector=many")
    assert [item["metadata"]["name"] for item in selected["items"]] == names
    response, raw = send(api, "GET", MAPS, Accept_Encoding="gzip")
    assert response.getheader("content-encoding") == "gzip"
    unpacked = decode_body(gzip.decompress(raw))
    assert unpacked["items"] == plain["items"]
    page = spoken(api, "GET", f"{MAPS}?labelSelector=many&limit=2")
    assert len(page["items"]) == 2
    assert page["metadata"]["continue"]


def test_kinds_in_another_version_than_the_stored_one_come_in_theirs(api: ApiServerProcess) -> None:
    path = "/apis/autoscaling/{}/namespaces/default/horizontalpodautoscalers"
    reference = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    body = {
        "apiVersion": "autoscaling/v1",
        "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "web"},
        "spec": {
            "scaleTargetRef": reference,
            "maxReplicas": 3,
            "targetCPUUtilizationPercentage": 50,
        },
    }
    assert spoken(api, "POST", path.format("v1"), body)["code"] == 201
    old = spoken(api, "GET", path.format("v1") + "/web")
    assert old["spec"]["targetCPUUtilizationPercentage"] == 50
    new = spoken(api, "GET", path.format("v2"))["items"][0]
    assert new["spec"]["metrics"][0]["resource"]["target"]["averageUtilization"] == 50


def test_discovery_and_reviews_come_in_protobuf(api: ApiServerProcess) -> None:
    resources = spoken(api, "GET", "/api/v1")
    assert "pods" in [resource["name"] for resource in resources["resources"]]
    assert spoken(api, "GET", "/apis")["kind"] == "APIGroupList"
    review = {"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}
    answer = spoken(api, "POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", review)
    assert answer["status"]["userInfo"]["username"] == "kubernetes-admin"
    response, raw = send(api, "GET", "/version")
    assert (response.getheader("content-type"), orjson.loads(raw)["major"]) == (
        "application/json",
        "1",
    )


def test_answers_are_indented_for_people(api: ApiServerProcess) -> None:
    _, raw = send(api, "GET", "/api/v1/namespaces/default?pretty=true", Accept="application/json")
    assert raw.startswith(b'{\n  "kind"') or raw.startswith(b'{\n  "apiVersion"')
    _, raw = send(
        api, "GET", "/api/v1/namespaces/default", Accept="application/json", User_Agent="curl/8.0"
    )
    assert b'\n  "metadata": {' in raw
    _, raw = send(api, "GET", "/api/v1/namespaces/default?pretty=0", Accept="application/json")
    assert b"\n" not in raw.strip()


RICH_POD: Json = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {
        "name": "rich",
        "labels": {"app": "rich"},
        "annotations": {"note": "☃ and \n lines"},
        "ownerReferences": [
            {
                "apiVersion": "apps/v1",
                "kind": "ReplicaSet",
                "name": "r",
                "uid": "u",
                "controller": True,
            }
        ],
    },
    "spec": {
        "initContainers": [{"name": "init", "image": "i", "command": ["true"]}],
        "containers": [
            {
                "name": "c",
                "image": "i",
                "args": ["", "b"],
                "ports": [{"containerPort": 80, "name": "http"}],
                "env": [
                    {"name": "A", "value": ""},
                    {"name": "B", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
                    {"name": "C", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}},
                    {"name": "D", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu"}}},
                ],
                "envFrom": [{"configMapRef": {"name": "m", "optional": False}}],
                "resources": {"limits": {"cpu": "1500m", "memory": "1Gi"}},
                "livenessProbe": {"httpGet": {"port": "http", "path": "/"}, "periodSeconds": 3},
                "readinessProbe": {"exec": {"command": ["true"]}},
                "startupProbe": {"tcpSocket": {"port": 80}},
                "lifecycle": {"preStop": {"httpGet": {"port": 80}}},
                "volumeMounts": [{"name": "tmp", "mountPath": "/tmp", "readOnly": True}],
                "securityContext": {
                    "runAsUser": 0,
                    "privileged": False,
                    "capabilities": {"drop": ["ALL"]},
                },
            }
        ],
        "volumes": [
            {"name": "tmp", "emptyDir": {"sizeLimit": "1Mi"}},
            {"name": "m", "configMap": {"name": "m", "items": [{"key": "k", "path": "p"}]}},
            {"name": "s", "secret": {"secretName": "s", "defaultMode": 256}},
            {
                "name": "p",
                "projected": {
                    "sources": [
                        {"serviceAccountToken": {"path": "t", "expirationSeconds": 3607}},
                        {
                            "downwardAPI": {
                                "items": [{"path": "n", "fieldRef": {"fieldPath": "metadata.name"}}]
                            }
                        },
                    ]
                },
            },
        ],
        "affinity": {
            "nodeAffinity": {
                "requiredDuringSchedulingIgnoredDuringExecution": {
                    "nodeSelectorTerms": [
                        {"matchExpressions": [{"key": "a", "operator": "In", "values": ["b"]}]}
                    ]
                }
            }
        },
        "tolerations": [{"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 0}],
        "topologySpreadConstraints": [
            {
                "maxSkew": 1,
                "topologyKey": "zone",
                "whenUnsatisfiable": "DoNotSchedule",
                "labelSelector": {"matchLabels": {"a": "b"}},
            }
        ],
        "hostAliases": [{"ip": "10.0.0.1", "hostnames": ["a"]}],
        "dnsConfig": {"options": [{"name": "ndots", "value": "2"}]},
        "terminationGracePeriodSeconds": 0,
        "nodeSelector": {"a": "b"},
    },
}


@pytest.mark.usefixtures("kubectl")
def test_what_kubectl_reads_of_our_protobuf_is_what_we_serve_as_json(api: ApiServerProcess) -> None:
    """Kubernetes' own code is the oracle: `cluster-info dump` lists in protobuf, prints JSON."""
    assert api.request("POST", PODS, RICH_POD)[0] == 201
    assert api.request("POST", DEPLOYMENTS, deployment("dumped"))[0] == 201
    service = {
        "metadata": {"name": "dumped"},
        "spec": {"ports": [{"port": 80, "targetPort": "http"}]},
    }
    assert api.request("POST", "/api/v1/namespaces/default/services", service)[0] == 201
    api.kubectl("create", "configmap", "from-kubectl", "--from-literal=a=1")
    api.kubectl("create", "job", "from-kubectl", "--image=i")
    api.kubectl("autoscale", "deployment", "dumped", "--max=3")
    assert "Replicas" in api.kubectl("describe", "deployment", "dumped")

    dumped = api.kubectl("cluster-info", "dump", "--namespaces=default", "-o", "json")
    lists = list(_documents(dumped))
    assert {"PodList", "DeploymentList", "ServiceList"} <= {found["kind"] for found in lists}
    seen = 0
    for found in lists:
        for item in found.get("items") or ():
            plural = found["kind"].removesuffix("List").lower() + "s"
            group = "api/v1" if found["apiVersion"] == "v1" else f"apis/{found['apiVersion']}"
            scope = f"namespaces/{item['metadata']['namespace']}/" if plural != "nodes" else ""
            _, ours = api.request("GET", f"/{group}/{scope}{plural}/{item['metadata']['name']}")
            ours["metadata"].pop("managedFields", None)  # kubectl hides them
            typed = {**item, "kind": ours["kind"], "apiVersion": ours["apiVersion"]}
            assert _without_nulls(typed) == ours
            seen += 1
    assert seen >= 3


def _documents(text: str) -> Iterator[Json]:
    """Yield the JSON documents in a text that also contains other lines."""
    decoder = json.JSONDecoder()
    at = text.find("{")
    while at >= 0:
        found, at = decoder.raw_decode(text, at)
        yield found
        at = text.find("{", at)


def _without_nulls(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _without_nulls(item) for key, item in value.items() if item is not None}
    if isinstance(value, list):
        return [_without_nulls(item) for item in value]
    return value


def test_a_body_that_is_too_big_is_refused_in_protobuf(api: ApiServerProcess) -> None:
    refused = spoken(api, "POST", MAPS, config_map("big", a="x" * (4 << 20)))
    assert (refused["code"], refused["reason"]) == (413, "RequestEntityTooLarge")
    assert refused["message"] == "Request entity too large: limit is 3145728"


def test_no_body_of_any_kind_is_an_error_of_ours(api: ApiServerProcess) -> None:
    connection = api.connect()
    codes, random = set[int](), Random(3)
    headers = {"Content-Type": PROTOBUF, "Accept": PROTOBUF}
    created = [each for each in scheme.load().resources() if "create" in each.verbs]
    try:
        for served in created:
            resource = served.resource
            place = "namespaces/default/" if resource.namespaced else ""
            group = f"apis/{resource.group}" if resource.group else "api"
            path = f"/{group}/{resource.version}/{place}{resource.plural}?dryRun=All"
            for _ in range(6):
                tree = tree_of(served.type, random, density=random.random())
                tree["metadata"] = {**tree.get("metadata", {}), "name": "a", "namespace": "default"}
                raw = bytearray(wire.encode(served.type, tree))
                for _ in range(random.randint(0, 3)):
                    raw[random.randrange(len(raw))] = random.randrange(256)
                body = wire.wrap(resource.api_version, resource.kind, bytes(raw))
                connection.request("POST", path, body, headers)
                response = connection.getresponse()
                answer = decode_body(response.read())
                assert response.status < 500, (resource, body, answer)
                codes.add(response.status)
    finally:
        connection.close()
    assert codes >= {201, 400, 422}
