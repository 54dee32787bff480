"""Output formats and selectors of kubectl get."""

import json
import subprocess

import pytest

from tests.support.apiserver_process import ApiServerProcess
from tests.support.kubectl_session import Session

MANIFEST = """
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: ConfigMap, metadata: {name: b, labels: {tier: front}}, data: {size: "1"}}
- {apiVersion: v1, kind: ConfigMap, metadata: {name: a, labels: {tier: back}}, data: {size: "2"}}
- {apiVersion: v1, kind: Secret, metadata: {name: c, labels: {tier: front}}, data: {n: Mw==}}
"""


@pytest.fixture
def populated(session: Session) -> Session:
    session.write("three.yaml", MANIFEST)
    session.run("kubectl create -f three.yaml")
    return session


def test_each_output_format_shows_the_same_objects(populated: Session) -> None:
    populated.play("""
$ kubectl get cm
NAME  DATA  AGE
a     1     …
b     1     …
$ kubectl get cm,secret --show-kind --show-labels --no-headers
configmap/a  1  …  tier=back
configmap/b  1  …  tier=front
secret/c     Opaque  1  …  tier=front
$ kubectl get cm,secret -L tier
NAME         DATA  AGE  TIER
configmap/a  1     …    back
configmap/b  1     …    front

NAME         TYPE    DATA  AGE  TIER
secret/c     Opaque  1     …    front
$ kubectl get cm,secret -o name
configmap/a
configmap/b
secret/c
$ kubectl get cm a -o jsonpath={.data.size}
2
$ kubectl get cm -o jsonpath='{.items[?(@.data.size=="1")].metadata.name}'
b
$ kubectl get cm -o go-template='{{range .items}}{{.metadata.name}} {{end}}'
a b
$ kubectl get cm -o custom-columns=NAME:.metadata.name,N:.data.size,NONE:.data.sizeone
NAME  N  NONE
a     2  <none>
b     1  <none>
$ kubectl get cm --sort-by=.data.size -o name
configmap/b
configmap/a
$ kubectl get cm a -o yaml
apiVersion: v1
data:
  size: "2"
kind: ConfigMap
metadata:
  creationTimestamp: "…"
  labels:
    tier: back
  name: a
  namespace: each-output-format-shows-the-same-objects
  resourceVersion: "…"
  uid: …
$ kubectl get -f three.yaml -o name
configmap/b
configmap/a
secret/c
""")


def test_json_of_a_list_is_a_list_of_objects(populated: Session) -> None:
    object_list = json.loads(populated.run("kubectl get cm,secret -o json"))
    assert (object_list["kind"], object_list["apiVersion"]) == ("List", "v1")
    assert [item["metadata"]["name"] for item in object_list["items"]] == ["a", "b", "c"]
    raw = json.loads(
        populated.run(f"kubectl get --raw /api/v1/namespaces/{populated.namespace}/configmaps")
    )
    assert (raw["kind"], raw["apiVersion"]) == ("ConfigMapList", "v1")


def test_label_and_field_selectors_filter(populated: Session) -> None:
    populated.play("""
$ kubectl get cm,secret -l tier=front -o name
configmap/b
secret/c
$ kubectl get cm -l 'tier in (front,back),tier!=back' -o name
configmap/b
$ kubectl get cm -l '!tier'
No resources found in label-and-field-selectors-filter namespace.
$ kubectl get cm --field-selector=metadata.name=a -o name
configmap/a
$ kubectl get cm --field-selector=metadata.name!=a -o name
configmap/b
$ kubectl get secret --field-selector=type=Opaque -o name
secret/c
$ kubectl get cm --field-selector=data.size=1
Error from server (BadRequest): Unable to find "/v1, Resource=configmaps" that match label selector "", field selector "data.size=1": "data.size" is not a known field selector: only "metadata.name", "metadata.namespace"
[exit 1]
$ kubectl get pods --field-selector=spec.colour=red
Error from server (BadRequest): Unable to find "/v1, Resource=pods" that match label selector "", field selector "spec.colour=red": field label not supported: spec.colour
[exit 1]
$ kubectl get cm -l 'tier in'
Error from server (BadRequest): Unable to find "/v1, Resource=configmaps" that match label selector "tier in", field selector "": unable to parse requirement: found '', expected: '('
[exit 1]
$ kubectl get cm --chunk-size=1 -o name
configmap/a
configmap/b
$ kubectl get cm -A -l tier=back,tier -o custom-columns=NS:.metadata.namespace,N:.metadata.name --no-headers --field-selector=metadata.namespace=label-and-field-selectors-filter
label-and-field-selectors-filter  a
""")


def test_not_found_errors_match_kubernetes(populated: Session) -> None:
    populated.play("""
$ kubectl get cm none
Error from server (NotFound): configmaps "none" not found
[exit 1]
$ kubectl get cm none --ignore-not-found
$ kubectl get cm a none -o name
configmap/a
Error from server (NotFound): configmaps "none" not found
[exit 1]
$ kubectl get nothing
error: the server doesn't have a resource type "nothing"
[exit 1]
$ kubectl get cm.v2
error: the server doesn't have a resource type "cm"…
[exit 1]
$ kubectl get pods
No resources found in not-found-errors-match-kubernetes namespace.
$ kubectl get pods none --subresource=scale
Error from server (NotFound): the server could not find the requested resource
[exit 1]
$ kubectl get cm -n nowhere
No resources found in nowhere namespace.
$ kubectl get --raw /apis/nothing/v1
Error from server (NotFound): the server could not find the requested resource
[exit 1]
$ kubectl describe cm none
Error from server (NotFound): configmaps "none" not found
[exit 1]
$ kubectl logs none
error: error from server (NotFound): pods "none" not found in namespace "not-found-errors-match-kubernetes"
[exit 1]
""")


def test_deprecated_kinds_return_a_warning(session: Session) -> None:
    session.play("""
$ kubectl get endpoints -n default
NAME        ENDPOINTS    AGE
kubernetes  127.0.0.1:…  …
Warning: v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice
""")


def test_watch_shows_existing_objects_and_then_changes(
    kube: ApiServerProcess, populated: Session
) -> None:
    process = subprocess.Popen(
        ["kubectl", "get", "cm", "-w", "-n", populated.namespace, "--output-watch-events"],
        env=kube.environment(),
        stdout=subprocess.PIPE,
        text=True,
    )
    try:
        assert process.stdout is not None
        first = [process.stdout.readline().split()[:2] for _ in range(3)]
        assert first == [["EVENT", "NAME"], ["ADDED", "a"], ["ADDED", "b"]]
        populated.run("kubectl label cm a new=label")
        assert process.stdout.readline().split()[:2] == ["MODIFIED", "a"]
        populated.run("kubectl delete cm b")
        assert process.stdout.readline().split()[:2] == ["DELETED", "b"]
    finally:
        process.kill()
        process.communicate()


def test_watch_only_skips_existing_objects(kube: ApiServerProcess, populated: Session) -> None:
    process = subprocess.Popen(
        [
            "kubectl",
            "get",
            "cm",
            "a",
            "--watch-only",
            "-n",
            populated.namespace,
            "-o",
            "name",
            "-v=6",
        ],
        env=kube.environment(),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    try:
        assert process.stdout is not None
        assert process.stderr is not None
        while "watch=true" not in process.stderr.readline():
            pass
        populated.run("kubectl label cm b new=label")
        populated.run("kubectl label cm a new=label")
        assert process.stdout.readline() == "configmap/a\n"
    finally:
        process.kill()
        process.communicate()
