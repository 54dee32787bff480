"""Admission webhooks with a URL clientConfig, through kubectl."""

import base64
import json
from collections.abc import Iterator
from typing import Any, Protocol

import pytest

from tests.support.kubectl_session import Session
from tests.support.webhook_server import WebhookServer

CONFIGURATION = """
apiVersion: admissionregistration.k8s.io/v1
kind: {kind}WebhookConfiguration
metadata: {{name: {name}}}
webhooks:
- name: {name}.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  timeoutSeconds: 5
  clientConfig: {{url: "{url}/{name}", caBundle: {bundle}}}
  namespaceSelector: {{matchLabels: {{kubernetes.io/metadata.name: {namespace}}}}}
  rules: [{{apiGroups: ["*"], apiVersions: [{versions}], operations: ["*"], resources: [{resources}]}}]
  {more}
"""


def handle_review(path: str, review: dict[str, Any]) -> object:
    """Implement several webhooks, selected by path."""
    request = review["request"]
    if path.startswith("/convert"):
        version = request["desiredAPIVersion"]
        converted = [{**each, "apiVersion": version} for each in request["objects"]]
        review["response"] = {"uid": request["uid"], "convertedObjects": converted}
        return {**review, "response": review["response"] | {"result": {"status": "Success"}}}
    response: dict[str, Any] = {"uid": request["uid"], "allowed": True}
    metadata = (request["object"] or {}).get("metadata") or {}
    patch: list[dict[str, Any]] = []
    match path.partition("?")[0], request["operation"]:
        case "/helper", "CREATE" | "UPDATE" if "labels" not in metadata:
            patch = [{"op": "add", "path": "/metadata/labels", "value": {"owner": "helper"}}]
        case "/painter", "CREATE":
            spec = {"colour": "red", "weight": 3}  # `weight` is not in the schema
            patch = [{"op": "add", "path": "/spec", "value": spec}]
        case "/counter", "CREATE":
            count = int(metadata["annotations"].get("count", 0)) + 1
            patch = [{"op": "add", "path": "/metadata/annotations/count", "value": str(count)}]
        case "/guard", "DELETE":
            response["allowed"] = request["oldObject"]["data"] != {"keep": "me"}
        case "/guard", _ if metadata.get("name") == "bad":
            response["allowed"] = False
            response["status"] = {"message": "no such names", "code": 403}
        case "/guard", _:
            response["warnings"] = ["the guard sees everything"]
        case "/never", operation:
            response["allowed"] = False
            response["status"] = {"message": f"no {operation} here"}
    if patch:
        encoded = base64.b64encode(json.dumps(patch).encode()).decode()
        response |= {"patch": encoded, "patchType": "JSONPatch"}
    return {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WebhookServer]:
    with WebhookServer(tmp_path_factory.mktemp("webhook"), handle_review) as webhook_server:
        yield webhook_server


class Configure(Protocol):
    """Creates a configuration with one webhook, and deletes it after the test."""

    def __call__(
        self, kind: str, name: str, resources: str, more: str = "", versions: str = '"*"'
    ) -> None: ...


@pytest.fixture
def configure(session: Session, server: WebhookServer) -> Iterator[Configure]:
    created = []

    def make(kind: str, name: str, resources: str, more: str = "", versions: str = '"*"') -> None:
        text = CONFIGURATION.format(
            kind=kind,
            name=name,
            url=server.url,
            bundle=base64.b64encode(server.files.ca.read_bytes()).decode(),
            namespace=session.namespace,
            resources=resources,
            versions=versions,
            more=more,
        )
        session.write(f"{name}.yaml", text)
        assert "created" in session.run(f"kubectl create -f {name}.yaml")
        created.append(f"-f {name}.yaml")

    yield make
    session.run(f"kubectl delete --ignore-not-found {' '.join(created)}")


def last_request(server: WebhookServer, path: str) -> dict[str, Any]:
    """Return the last admission request that a webhook received."""
    admission_request: dict[str, Any] = next(
        review["request"]
        for request_path, review in reversed(server.requests)
        if request_path.startswith(path)
    )
    return admission_request


@pytest.mark.quick
def test_webhooks_deny_mutate_and_warn(
    session: Session, server: WebhookServer, configure: Configure
) -> None:
    configure("Validating", "guard", "configmaps")
    configure("Mutating", "helper", "configmaps")
    session.play("""
$ kubectl create cm good --from-literal=keep=me
configmap/good created
Warning: the guard sees everything
$ kubectl get cm good -o jsonpath={.metadata.labels}
{"owner":"helper"}
$ kubectl label cm good owner-
configmap/good unlabeled
Warning: the guard sees everything
$ kubectl get cm good -o jsonpath={.metadata.labels}
{"owner":"helper"}
$ kubectl create cm bad
error: failed to create configmap: admission webhook "guard.example.com" denied the request: no such names
[exit 1]
$ kubectl delete cm good
Error from server: admission webhook "guard.example.com" denied the request without explanation
[exit 1]
$ kubectl delete cm --all
Error from server: admission webhook "guard.example.com" denied the request without explanation
[exit 1]
$ kubectl create secret generic other
secret/other created
$ kubectl delete validatingwebhookconfiguration guard
validatingwebhookconfiguration.admissionregistration.k8s.io "guard" deleted
$ kubectl delete cm good
configmap "good" deleted from webhooks-deny-mutate-and-warn namespace
""")
    assert (
        next(request_path for request_path, _ in server.requests if "guard" in request_path)
        == "/guard?timeout=5s"
    )
    request = last_request(server, "/guard")
    assert (request["operation"], request["name"], request["object"]) == ("DELETE", "good", None)
    assert request["oldObject"]["metadata"]["labels"] == {"owner": "helper"}
    assert request["options"]["kind"] == "DeleteOptions"
    owned = request["oldObject"]["metadata"]["managedFields"][0]["fieldsV1"]
    assert owned == {"f:data": {".": {}, "f:keep": {}}}


def test_reinvocation_policy_if_needed_calls_earlier_webhooks_again(
    session: Session, server: WebhookServer, configure: Configure
) -> None:
    configure("Mutating", "counter", "secrets", "reinvocationPolicy: IfNeeded")
    configure("Mutating", "helper", "secrets")
    session.write(
        "noted.yaml",
        """
apiVersion: v1
kind: Secret
metadata: {name: noted, annotations: {a: b}}
""",
    )
    session.play("""
$ kubectl create -f noted.yaml
secret/noted created
$ kubectl get secret noted -o jsonpath={.metadata.annotations.count}{.metadata.labels}
2{"owner":"helper"}
""")


def test_objects_are_converted_to_the_version_in_the_webhook_rule(
    session: Session, server: WebhookServer, configure: Configure
) -> None:
    configure("Validating", "never", "horizontalpodautoscalers", versions="v1")
    session.play("""
$ kubectl create deployment web --image=web
deployment.apps/web created
$ kubectl autoscale deployment web --max=3 --cpu=50%
Error from server: admission webhook "never.example.com" denied the request: no CREATE here
[exit 1]
""")
    request = server.requests[-2][1]["request"]  # kubectl then retries with v1
    assert request["requestResource"]["version"] == "v2"
    assert request["resource"]["version"] == "v1"
    assert request["object"]["apiVersion"] == "autoscaling/v1"
    assert request["object"]["spec"]["targetCPUUtilizationPercentage"] == 50


def test_webhook_rules_match_subresources(
    session: Session, server: WebhookServer, configure: Configure
) -> None:
    session.play("""
$ kubectl create deployment web --image=web
deployment.apps/web created
""")
    configure("Validating", "never", "deployments/scale, pods/eviction, pods/exec")
    session.play("""
$ kubectl scale deployment web --replicas=3
Error from server: admission webhook "never.example.com" denied the request: no UPDATE here
[exit 1]
$ kubectl set image deployment web web=other
deployment.apps/web image updated
$ kubectl run shell --image=web
pod/shell created
$ kubectl exec shell -- ls
error: unable to upgrade connection: admission webhook "never.example.com" denied the request: no CONNECT here
[exit 1]
""")
    assert last_request(server, "/never")["object"]["command"] == ["ls"]
    request = server.requests[-3][1]["request"]  # kubectl tries to connect twice
    assert request["kind"] == {"group": "autoscaling", "version": "v1", "kind": "Scale"}
    assert (request["subResource"], request["object"]["spec"]) == ("scale", {"replicas": 3})


def test_mutated_custom_resources_are_pruned_and_defaulted(
    session: Session, server: WebhookServer, configure: Configure
) -> None:
    bundle = base64.b64encode(server.files.ca.read_bytes()).decode()
    client = f'{{url: "{server.url}/convert", caBundle: {bundle}}}'
    conversion = f"webhook: {{conversionReviewVersions: [v1], clientConfig: {client}}}"
    session.write(
        "toys.yaml",
        """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: toys.example.com}
spec:
  group: example.com
  scope: Namespaced
  conversion: {strategy: Webhook, CONVERSION}
  names: {plural: toys, singular: toy, kind: Toy}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, properties: &all {
      spec: {type: object, properties: {colour: {type: string}, size: {type: integer, default: 7}}}}}}}
  - {name: v2, served: true, storage: false, schema: {openAPIV3Schema: {type: object, properties: *all}}}
""".replace("CONVERSION", conversion),
    )
    session.write("toy.yaml", "{apiVersion: example.com/v2, kind: Toy, metadata: {name: car}}")
    session.play("""
$ kubectl create -f toys.yaml
customresourcedefinition.apiextensions.k8s.io/toys.example.com created
$ kubectl wait --for=condition=Established crd/toys.example.com
customresourcedefinition.apiextensions.k8s.io/toys.example.com condition met
""")
    configure("Mutating", "painter", "toys", versions="v1")
    configure(
        "Validating",
        "never",
        "toys",
        "matchConditions: [{name: a, expression: \"request.operation == 'DELETE'\"}]",
    )
    session.play("""
$ kubectl create -f toy.yaml
toy.example.com/car created
$ kubectl get toy car -o jsonpath={.apiVersion}{.spec}
example.com/v2{"colour":"red","size":7}
$ kubectl delete toy car
Error from server: admission webhook "never.example.com" denied the request: no DELETE here
[exit 1]
""")


def test_match_conditions_filter_requests(
    session: Session, server: WebhookServer, configure: Configure
) -> None:
    condition = """matchConditions:
  - {name: not-small, expression: "object.data.size != 'small'"}
  - {name: mortals, expression: "!authorizer.path('/metrics').check('get').allowed() || true"}"""
    configure("Validating", "never", "configmaps", condition)
    session.play("""
$ kubectl create cm one --from-literal=size=small
configmap/one created
$ kubectl create cm two --from-literal=size=large
error: failed to create configmap: admission webhook "never.example.com" denied the request: no CREATE here
[exit 1]
$ kubectl create cm three
error: failed to create configmap: configmaps "three" is forbidden: expression 'object.data.size != 'small'' resulted in error: no such key: data
[exit 1]
""")


def test_unreachable_webhook_follows_its_failure_policy(
    session: Session, server: WebhookServer, configure: Configure
) -> None:
    configure("Mutating", "gone", "configmaps")
    session.play("""
$ kubectl patch mutatingwebhookconfiguration gone --type=json -p '[{"op": "replace", "path": "/webhooks/0/clientConfig", "value": {"service": {"namespace": "far", "name": "away"}}}]'
mutatingwebhookconfiguration.admissionregistration.k8s.io/gone patched
$ kubectl create cm one
error: failed to create configmap: Internal error occurred: failed calling webhook "gone.example.com": failed to call webhook: Post "https://away.far.svc:443/?timeout=5s": service "away" not found
[exit 1]
$ kubectl patch mutatingwebhookconfiguration gone --type=json -p '[{"op": "replace", "path": "/webhooks/0/failurePolicy", "value": "Ignore"}]'
mutatingwebhookconfiguration.admissionregistration.k8s.io/gone patched
$ kubectl create cm one
configmap/one created
""")
    metrics = session.run("kubectl get --raw /metrics")
    labels = 'name="gone.example.com",operation="CREATE",rejected="false",type="admit"'
    assert f'apiserver_admission_webhook_request_total{{code="503",{labels}}} 1.0' in metrics
    session.play("""
$ kubectl delete mutatingwebhookconfiguration gone
mutatingwebhookconfiguration.admissionregistration.k8s.io "gone" deleted
$ kubectl create cm two
configmap/two created
""")
    assert "gone.example.com" not in session.run("kubectl get --raw /metrics")
