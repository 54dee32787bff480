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
from tests.support.apiserver_process import ApiServerProcess
from tests.support.kube_messages import decode_body, encode_body
from tests.support.random_trees import tree_of

PROTOBUF = "application/vnd.kubernetes.protobuf"
STREAM = f"{PROTOBUF};stream=watch"
MAPS = "/api/v1/namespaces/default/configmaps"
PODS = "/api/v1/namespaces/default/pods"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
PARTIAL = f"{PROTOBUF};as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
PARTIAL_LIST = f"{PROTOBUF};as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"


def send(
    api: ApiServerProcess, method: str, path: str, body: Any = None, **headers: str
) -> tuple[HTTPResponse, bytes]:
    connection = api.connect()
    try:
        extra_headers = {name.replace("_", "-"): value for name, value in headers.items()}
        raw = encode_body(body) if isinstance(body, dict) else body
        connection.request(
            method, path, raw, {"Accept": PROTOBUF, "Content-Type": PROTOBUF, **extra_headers}
        )
        response = connection.getresponse()
        return response, response.read()
    finally:
        connection.close()


def protobuf_request(
    api: ApiServerProcess, method: str, path: str, body: Any = None, **headers: str
) -> Json:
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


@pytest.mark.core
def test_every_verb_supports_protobuf(api: ApiServerProcess) -> None:
    created = protobuf_request(api, "POST", DEPLOYMENTS, deployment("web"))
    assert (created["code"], created["spec"]["replicas"]) == (201, 0)
    assert (
        created["spec"]["template"]["spec"]["containers"][0]["terminationMessagePolicy"] == "File"
    )

    obj = protobuf_request(api, "GET", f"{DEPLOYMENTS}/web")
    _, as_json = api.request("GET", f"{DEPLOYMENTS}/web")
    assert obj["metadata"]["uid"] == as_json["metadata"]["uid"]
    assert decode_body(encode_body(as_json)) == {key: obj[key] for key in obj if key != "code"}

    as_json["spec"]["replicas"] = 2
    updated = protobuf_request(api, "PUT", f"{DEPLOYMENTS}/web", as_json)
    assert (updated["code"], updated["spec"]["replicas"]) == (200, 2)

    patch = orjson.dumps({"spec": {"replicas": 3}})
    merge = "application/merge-patch+json"
    patched = protobuf_request(api, "PATCH", f"{DEPLOYMENTS}/web", patch, Content_Type=merge)
    assert patched["spec"]["replicas"] == 3

    scale = protobuf_request(api, "GET", f"{DEPLOYMENTS}/web/scale")
    assert (scale["kind"], scale["spec"]["replicas"]) == ("Scale", 3)
    scale["spec"]["replicas"] = 1
    scaled = protobuf_request(api, "PUT", f"{DEPLOYMENTS}/web/scale", scale)
    assert scaled["spec"]["replicas"] == 1

    object_list = protobuf_request(api, "GET", DEPLOYMENTS)
    assert (object_list["apiVersion"], object_list["kind"]) == ("apps/v1", "DeploymentList")
    assert [item["metadata"]["name"] for item in object_list["items"]] == ["web"]
    assert (
        object_list["items"][0]["spec"]
        == protobuf_request(api, "GET", f"{DEPLOYMENTS}/web")["spec"]
    )

    options = {"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Background"}
    deleted = protobuf_request(api, "DELETE", f"{DEPLOYMENTS}/web", options)
    assert (deleted["kind"], deleted["status"]) == ("Status", "Success")
    assert deleted["details"]["name"] == "web"


def test_delete_collection_returns_the_deleted_objects(api: ApiServerProcess) -> None:
    for name in ("c-1", "c-2"):
        body = config_map(name)
        body["metadata"]["labels"] = {"doomed": "yes"}
        assert protobuf_request(api, "POST", MAPS, body)["code"] == 201
    deleted = protobuf_request(api, "DELETE", f"{MAPS}?labelSelector=doomed")
    assert [item["metadata"]["name"] for item in deleted["items"]] == ["c-1", "c-2"]
    assert protobuf_request(api, "GET", f"{MAPS}?labelSelector=doomed").get("items") is None


def test_errors_are_statuses_in_protobuf(api: ApiServerProcess) -> None:
    missing = protobuf_request(api, "GET", f"{MAPS}/nobody")
    assert (missing["code"], missing["reason"]) == (404, "NotFound")
    assert missing["details"] == {"name": "nobody", "kind": "configmaps"}
    wrong = deployment("Wrong_Name")
    invalid = protobuf_request(api, "POST", DEPLOYMENTS, wrong)
    assert invalid["code"] == 422
    assert invalid["details"]["causes"][0]["field"] == "metadata.name"


def test_unsupported_accept_header_returns_406_as_json(api: ApiServerProcess) -> None:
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
    error = protobuf_request(api, "POST", MAPS, body)
    assert (error["code"], error["reason"]) == (400, "BadRequest")


def frames(response: HTTPResponse) -> Iterator[tuple[str, Json]]:
    while head := response.read(4):
        frame = response.read(int.from_bytes(head, "big"))
        event = kube_messages.classes()["kube.meta.v1.WatchEvent"].FromString(frame)
        yield event.type, decode_body(event.object.raw)


def watch_events(api: ApiServerProcess, path: str, accept: str) -> list[tuple[str, Json]]:
    connection = api.connect()
    try:
        connection.request("GET", path, headers={"Accept": accept})
        response = connection.getresponse()
        assert response.status == 200
        assert response.getheader("content-type") == STREAM
        return list(frames(response))
    finally:
        connection.close()


def test_watch_events_are_length_prefixed_protobuf_frames(api: ApiServerProcess) -> None:
    start = protobuf_request(api, "GET", MAPS)["metadata"]["resourceVersion"]
    for body in (config_map("seen", a="1"), config_map("seen", a="2")):
        method, path = ("POST", MAPS) if body["data"]["a"] == "1" else ("PUT", f"{MAPS}/seen")
        protobuf_request(api, method, path, body)
    protobuf_request(api, "DELETE", f"{MAPS}/seen")
    path = f"{MAPS}?watch=1&resourceVersion={start}&timeoutSeconds=1&allowWatchBookmarks=1"
    events = watch_events(api, path, STREAM)
    assert [type_ for type_, _ in events[:3]] == ["ADDED", "MODIFIED", "DELETED"]
    assert [obj["data"] for _, obj in events[:3]] == [{"a": "1"}, {"a": "2"}, {"a": "2"}]
    assert {obj["kind"] for _, obj in events} == {"ConfigMap"}
    assert all(type_ == "BOOKMARK" for type_, _ in events[3:])

    partial = watch_events(api, path, f"{PARTIAL},{PROTOBUF}")
    assert partial[0][1]["kind"] == "PartialObjectMetadata"
    assert partial[0][1]["metadata"]["name"] == "seen"


def test_watch_list_ends_initial_events_with_a_bookmark(api: ApiServerProcess) -> None:
    protobuf_request(api, "POST", MAPS, config_map("initial"))
    path = (
        f"{MAPS}?watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan"
        "&allowWatchBookmarks=true&timeoutSeconds=1"
    )
    events = watch_events(api, path, STREAM)
    assert ("ADDED", "initial") in [(type_, obj["metadata"].get("name")) for type_, obj in events]
    bookmark_annotations = [
        obj["metadata"].get("annotations") for type_, obj in events if type_ == "BOOKMARK"
    ]
    assert {"k8s.io/initial-events-end": "true"} in bookmark_annotations


def test_watch_as_yaml_is_not_acceptable(api: ApiServerProcess) -> None:
    response, raw = send(api, "GET", f"{MAPS}?watch=1", Accept="application/yaml")
    assert response.status == 406
    assert b"application/json, application/vnd.kubernetes.protobuf" in raw


def test_partial_object_metadata_is_served_as_protobuf(api: ApiServerProcess) -> None:
    protobuf_request(api, "POST", MAPS, config_map("partial", a="1"))
    one = protobuf_request(api, "GET", f"{MAPS}/partial", Accept=PARTIAL)
    assert (one["apiVersion"], one["kind"]) == ("meta.k8s.io/v1", "PartialObjectMetadata")
    assert one["metadata"]["name"] == "partial"
    assert "data" not in one
    many = protobuf_request(api, "GET", MAPS, Accept=PARTIAL_LIST)
    assert many["kind"] == "PartialObjectMetadataList"
    assert "partial" in [item["metadata"]["name"] for item in many["items"]]


def test_partial_metadata_kind_must_match_get_or_list(api: ApiServerProcess) -> None:
    for path, accept in ((MAPS, PARTIAL), (f"{MAPS}/x", PARTIAL_LIST)):
        response, raw = send(api, "GET", path, Accept=accept)
        assert response.status == 406
        assert b"you requested PartialObjectMetadata" in raw


def test_tables_are_not_served_as_protobuf(api: ApiServerProcess) -> None:
    table = f"{PROTOBUF};as=Table;g=meta.k8s.io;v=v1"
    assert send(api, "GET", MAPS, Accept=table)[0].status == 406
    response, raw = send(api, "GET", MAPS, Accept=f"{table},application/json")
    assert (response.status, orjson.loads(raw)["kind"]) == (200, "ConfigMapList")


def test_large_list_is_complete_with_and_without_gzip(api: ApiServerProcess) -> None:
    names = [f"many-{number:03}" for number in range(300)]
    for name in names:
        body = config_map(name, text="x" * 1000)
        body["metadata"]["labels"] = {"many": "yes"}
        assert api.request("POST", MAPS, body)[0] == 201
    uncompressed = protobuf_request(api, "GET", MAPS)
    obj = {item["metadata"]["name"] for item in uncompressed["items"]}
    assert obj >= set(names)
    selected = protobuf_request(api, "GET", f"{MAPS}?labelSelector=many")
    assert [item["metadata"]["name"] for item in selected["items"]] == names
    response, raw = send(api, "GET", MAPS, Accept_Encoding="gzip")
    assert response.getheader("content-encoding") == "gzip"
    unpacked = decode_body(gzip.decompress(raw))
    assert unpacked["items"] == uncompressed["items"]
    page = protobuf_request(api, "GET", f"{MAPS}?labelSelector=many&limit=2")
    assert len(page["items"]) == 2
    assert page["metadata"]["continue"]


def test_objects_are_converted_from_the_storage_version(api: ApiServerProcess) -> None:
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
    assert protobuf_request(api, "POST", path.format("v1"), body)["code"] == 201
    old = protobuf_request(api, "GET", path.format("v1") + "/web")
    assert old["spec"]["targetCPUUtilizationPercentage"] == 50
    new = protobuf_request(api, "GET", path.format("v2"))["items"][0]
    assert new["spec"]["metrics"][0]["resource"]["target"]["averageUtilization"] == 50


def test_discovery_and_reviews_are_served_as_protobuf(api: ApiServerProcess) -> None:
    resources = protobuf_request(api, "GET", "/api/v1")
    assert "pods" in [resource["name"] for resource in resources["resources"]]
    assert protobuf_request(api, "GET", "/apis")["kind"] == "APIGroupList"
    review = {"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}
    result = protobuf_request(
        api, "POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", review
    )
    assert result["status"]["userInfo"]["username"] == "kubernetes-admin"
    response, raw = send(api, "GET", "/version")
    assert (response.getheader("content-type"), orjson.loads(raw)["major"]) == (
        "application/json",
        "1",
    )


def test_json_is_pretty_printed_on_request_and_for_curl(api: ApiServerProcess) -> None:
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
        "serviceAccountName": "default",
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
def test_protobuf_decoded_by_kubectl_equals_the_json_response(api: ApiServerProcess) -> None:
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
    assert {"PodList", "DeploymentList", "ServiceList"} <= {obj["kind"] for obj in lists}
    compared = 0
    for obj in lists:
        for item in obj.get("items") or ():
            plural = obj["kind"].removesuffix("List").lower() + "s"
            group = "api/v1" if obj["apiVersion"] == "v1" else f"apis/{obj['apiVersion']}"
            scope = f"namespaces/{item['metadata']['namespace']}/" if plural != "nodes" else ""
            _, as_json = api.request("GET", f"/{group}/{scope}{plural}/{item['metadata']['name']}")
            as_json["metadata"].pop("managedFields", None)  # kubectl hides managedFields
            typed = {**item, "kind": as_json["kind"], "apiVersion": as_json["apiVersion"]}
            assert _without_nulls(typed) == as_json
            compared += 1
    assert compared >= 3


def _documents(text: str) -> Iterator[Json]:
    """Yield the JSON documents in a text that also contains other lines."""
    decoder = json.JSONDecoder()
    offset = text.find("{")
    while offset >= 0:
        document, offset = decoder.raw_decode(text, offset)
        yield document
        offset = text.find("{", offset)


def _without_nulls(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _without_nulls(item) for key, item in value.items() if item is not None}
    if isinstance(value, list):
        return [_without_nulls(item) for item in value]
    return value


def test_oversized_protobuf_body_is_rejected(api: ApiServerProcess) -> None:
    error = protobuf_request(api, "POST", MAPS, config_map("big", a="x" * (4 << 20)))
    assert (error["code"], error["reason"]) == (413, "RequestEntityTooLarge")
    assert error["message"] == "Request entity too large: limit is 3145728"


def test_fuzzed_protobuf_bodies_cause_no_server_errors(api: ApiServerProcess) -> None:
    connection = api.connect()
    codes = set[int]()
    random = Random(3)
    headers = {"Content-Type": PROTOBUF, "Accept": PROTOBUF}
    created = [each for each in scheme.load().resources() if "create" in each.verbs]
    try:
        for served in created:
            resource = served.resource
            scope = "namespaces/default/" if resource.namespaced else ""
            group = f"apis/{resource.group}" if resource.group else "api"
            path = f"/{group}/{resource.version}/{scope}{resource.plural}?dryRun=All"
            for _ in range(6):
                tree = tree_of(served.type, random, density=random.random())
                tree["metadata"] = {**tree.get("metadata", {}), "name": "a", "namespace": "default"}
                raw = bytearray(wire.encode(served.type, tree))
                for _ in range(random.randint(0, 3)):
                    raw[random.randrange(len(raw))] = random.randrange(256)
                body = wire.wrap(resource.api_version, resource.kind, bytes(raw))
                connection.request("POST", path, body, headers)
                response = connection.getresponse()
                decoded = decode_body(response.read())
                assert response.status < 500, (resource, body, decoded)
                codes.add(response.status)
    finally:
        connection.close()
    assert codes >= {201, 400, 422}
