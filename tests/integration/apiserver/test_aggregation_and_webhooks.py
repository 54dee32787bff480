"""Aggregated API servers and admission webhooks that run in pods."""

import asyncio
import base64
import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from pybernetes.api.apps_v1 import Deployment
from pybernetes.api.core_v1 import Pod
from pybernetes.cluster.pki.issuer import issue, make_ca
from pybernetes.component.rpc.channel import dial
from pybernetes.component.tls import TlsFiles
from pybernetes.pytest import Cluster, Clusters, Pyb
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.rpc.objects.v1_pb2_grpc import ObjectsStub
from tests.support.local_cluster import load_images
from tests.support.python_image import IMAGE, python_archive
from tests.support.waiting import until

pytestmark = pytest.mark.usefixtures("kubectl")

SERVER = """
import http.server, json, os, ssl
VERBS = ["list", "deletecollection"]
NOTES = {"name": "notes", "kind": "Note", "namespaced": True, "verbs": VERBS}
MEMOS = {"name": "memos", "kind": "Memo", "namespaced": True, "verbs": ["list", "delete"]}
deleted = []
class Answer(http.server.BaseHTTPRequestHandler):
    def do_DELETE(self):
        deleted.append(self.path)
        self.answer({})
    def do_GET(self):
        who = [self.headers["X-Remote-User"], *self.headers.get_all("X-Remote-Group", [])]
        value = {"value": "30", "timestamp": "2026-01-01T00:00:00Z", "who": who, "path": self.path}
        value["peer"] = self.connection.getpeercert()["subject"][-1][0][1]
        value["metadata"] = {"name": "one"}
        items = [] if any(each.startswith(self.path) for each in deleted) else [value]
        self.answer({"items": items, "resources": [NOTES, MEMOS], "deleted": deleted})
    def answer(self, tree):
        body = json.dumps(tree).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
server = http.server.HTTPServer((os.environ["POD_IP"], 8443), Answer)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("/pki/proxy.crt", "/pki/proxy.key")
context.load_verify_locations("/pki/ca.crt")
context.verify_mode = ssl.CERT_REQUIRED
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
"""


WEBHOOK = """
import asyncio
import base64, http.server, json, os, ssl, time
class Answer(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        request = review.pop("request")
        name = request["object"]["metadata"].get("name", "")
        if name == "slow":
            time.sleep(5)
        review["response"] = response = {"uid": request["uid"], "allowed": name != "bad"}
        if request["resource"]["resource"] == "pods":
            patch = [{"op": "add", "path": "/metadata/annotations", "value": {"seen": "yes"}}]
            patch.append({"op": "add", "path": "/spec/containers/-", "value": SIDECAR})
            response["patch"] = base64.b64encode(json.dumps(patch).encode()).decode()
            response["patchType"] = "JSONPatch"
        body = json.dumps(review).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
SIDECAR = {"name": "sidecar", "image": "shell:1", "command": ["sleep", "900"]}
server = http.server.ThreadingHTTPServer((os.environ["POD_IP"], 8443), Answer)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("/pki/guard.crt", "/pki/guard.key")
server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
server.serve_forever()
"""


def deployment(name: str, command: list[str]) -> dict[str, Any]:
    container = {
        "name": "main",
        "image": IMAGE,
        "command": command,
        "env": [{"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}],
        "volumeMounts": [{"name": "pki", "mountPath": "/pki"}],
    }
    if name in ("measures", "guard"):
        container["readinessProbe"] = {"tcpSocket": {"port": 8443}, "periodSeconds": 1}
    volumes = [{"name": "pki", "secret": {"secretName": name, "optional": True}}]
    spec = {"terminationGracePeriodSeconds": 0, "containers": [container], "volumes": volumes}
    labels = {"app": name}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name},
        "spec": {
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": spec},
        },
    }


def create_secret(pyb: Pyb, name: str, directory: Path, *files: str) -> None:
    """Create the Secret that the Deployment of this name mounts at /pki."""
    flags = [f"--from-file={directory / file}" for file in files]
    pyb.kubectl("create", "secret", "generic", name, *flags)


def service(name: str) -> dict[str, Any]:
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": name},
        "spec": {"selector": {"app": name}, "ports": [{"port": 443, "targetPort": 8443}]},
    }


def webhook_configuration(namespace: str, bundle: bytes) -> dict[str, Any]:
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"]}
    return {
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "MutatingWebhookConfiguration",
        "metadata": {"name": namespace},
        "webhooks": [
            {
                "name": "guard.example.com",
                "admissionReviewVersions": ["v1"],
                "sideEffects": "None",
                "timeoutSeconds": 2,
                "clientConfig": {
                    "service": {"namespace": namespace, "name": "guard", "path": "/ask"},
                    "caBundle": base64.b64encode(bundle).decode(),
                },
                "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}},
                "objectSelector": {
                    "matchExpressions": [{"key": "app", "operator": "NotIn", "values": ["guard"]}]
                },
                "rules": [{**rule, "resources": ["configmaps", "pods"]}],
            }
        ],
    }


def api_service(group: str, namespace: str) -> dict[str, Any]:
    return {
        "apiVersion": "apiregistration.k8s.io/v1",
        "kind": "APIService",
        "metadata": {"name": f"v1beta1.{group}"},
        "spec": {
            "group": group,
            "version": "v1beta1",
            "service": {"namespace": namespace, "name": "measures"},
            "insecureSkipTLSVerify": True,
            "groupPriorityMinimum": 100,
            "versionPriority": 100,
        },
    }


@pytest.fixture(scope="module")
def cluster(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory() as up:
        yield load_images(up, python_archive())


def _check_metrics_api_override(pyb: Pyb, environment: dict[str, str]) -> None:
    """Check that the built-in metrics API serves unless a registered APIService is available."""
    group = "metrics.k8s.io"
    name = f"apiservice/v1beta1.{group}"

    def kubectl(*args: str) -> str:
        result = subprocess.run(
            ["kubectl", *args], env=environment, capture_output=True, check=True, text=True
        )
        return result.stdout

    def is_served_locally() -> bool:
        response = json.loads(kubectl("get", "--raw", f"/apis/{group}/v1beta1/nodes"))
        return bool(response.get("kind") == "NodeMetricsList")

    absent = api_service(group, pyb.namespace)
    absent["spec"]["service"]["name"] = "absent"
    pyb.apply(absent)
    kubectl("wait", "--for=condition=Available=False", name, "--timeout=90s")
    assert is_served_locally()
    pyb.apply(api_service(group, pyb.namespace))
    kubectl("wait", "--for=condition=Available", name, "--timeout=90s")
    assert not is_served_locally()
    pyb.apply(absent)
    kubectl("wait", "--for=condition=Available=False", name, "--timeout=90s")
    outage = f'name="v1beta1.{group}",reason="ServiceNotFound"'
    assert f"_apiservice_total{{{outage}}} 1.0\n" in kubectl("get", "--raw", "/metrics")
    kubectl("delete", name)
    assert is_served_locally()
    until(lambda: outage in kubectl("get", "--raw", "/metrics"), False)


async def _delete_some_notes(cluster: Cluster, group: str) -> None:
    pki = cluster.spec.pki
    admin = TlsFiles(pki / "ca.crt", pki / "admin.crt", pki / "admin.key")
    request = pb.DeleteCollectionRequest(
        ref=pb.ResourceRef(group=group, version="v1beta1", resource="notes", namespace="default"),
        selection=pb.Selection(label_selector="a=b"),
        options=b'{"dryRun": ["All"]}',
    )
    async with dial(f"127.0.0.1:{cluster.spec.api_port}", admin) as channel:
        await ObjectsStub(channel).DeleteCollection(request)


async def _check_delete_needs_one_object(cluster: Cluster, group: str) -> None:
    """Check that the verb `delete` reaches neither a collection nor a subresource."""
    pki = cluster.spec.pki
    admin = TlsFiles(pki / "ca.crt", pki / "admin.crt", pki / "admin.key")
    memos = {"group": group, "version": "v1beta1", "resource": "memos", "namespace": "default"}
    async with dial(f"127.0.0.1:{cluster.spec.api_port}", admin) as channel:
        for name, subresource in (("", ""), (".", ""), ("..", ""), ("one", "status")):
            ref = pb.ResourceRef(**memos, name=name, subresource=subresource)
            with pytest.raises(grpc.aio.AioRpcError, match="could not find the requested resource"):
                await ObjectsStub(channel).Delete(pb.DeleteRequest(ref=ref))


def test_aggregated_api_serves_its_group_and_receives_user_headers(
    cluster: Cluster, tmp_path: Path
) -> None:
    assert cluster.spec is not None
    group = "external.metrics.k8s.io"
    external = {"metric": {"name": "jobs"}, "target": {"type": "AverageValue", "averageValue": 10}}
    hpa = {
        "apiVersion": "autoscaling/v2",
        "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "works"},
        "spec": {
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "works"},
            "maxReplicas": 5,
            "metrics": [{"type": "External", "external": external}],
        },
    }
    with cluster.namespace() as pyb:
        create_secret(pyb, "measures", cluster.spec.pki, "proxy.crt", "proxy.key", "ca.crt")
        pyb.apply(deployment("measures", ["python3", "-c", SERVER]))
        pyb.apply(service("measures"))
        pyb.apply(api_service(group, pyb.namespace))
        pyb.wait(Deployment, "measures", "Available")
        pyb.settle()
        path = f"/apis/{group}/v1beta1/namespaces/{pyb.namespace}/jobs?labelSelector=a%3Db"
        environment = {**os.environ, "KUBECONFIG": str(pyb.kubeconfig)}
        wait_command = [
            "kubectl",
            "wait",
            "--for=condition=Available",
            f"apiservice/v1beta1.{group}",
        ]
        subprocess.run(wait_command, env=environment, capture_output=True, check=True)
        command = ["kubectl", "get", "--raw", path]
        output = subprocess.run(command, env=environment, capture_output=True, check=True).stdout
        (item,) = json.loads(output)["items"]
        assert (item["path"], item["peer"]) == (path, "kube-apiserver")
        assert item["who"] == ["kubernetes-admin", "system:masters", "system:authenticated"]
        _check_metrics_api_override(pyb, environment)
        pyb.apply(deployment("works", ["sleep", "900"]))
        pyb.wait(Deployment, "works", "Available")
        pyb.apply(hpa)
        assert pyb.wait(Deployment, "works", lambda current: current.status.replicas == 3)
        notes_path = f"/apis/{group}/v1beta1/namespaces/doomed/notes"
        for command in ("create ns doomed", "delete ns doomed", f"get --raw {notes_path}"):
            result = subprocess.run(
                ["kubectl", *command.split()], env=environment, capture_output=True, check=True
            )
        # the namespaces of earlier tests may still be terminating
        deleted = [each for each in json.loads(result.stdout)["deleted"] if "/doomed/" in each]
        assert sorted(deleted) == [
            f"/apis/{group}/v1beta1/namespaces/doomed/memos/one?propagationPolicy=Background",
            f"{notes_path}?propagationPolicy=Background",
        ]
        asyncio.run(_check_delete_needs_one_object(cluster, group))
        asyncio.run(_delete_some_notes(cluster, group))
        result = subprocess.run(result.args, env=environment, capture_output=True, check=True)
        selected = f"/apis/{group}/v1beta1/namespaces/default/notes?labelSelector=a%3Db&dryRun=All"
        assert selected in json.loads(result.stdout)["deleted"]
        # otherwise namespace deletion hangs
        delete_command = ["kubectl", "delete", "apiservice", f"v1beta1.{group}"]
        subprocess.run(delete_command, env=environment, capture_output=True, check=True)


def test_webhook_in_a_pod_admits_denies_times_out_and_is_unreachable(
    cluster: Cluster, tmp_path: Path
) -> None:
    with cluster.namespace() as pyb:
        namespace = pyb.namespace
        issue(make_ca(tmp_path), "guard", (), [f"guard.{namespace}.svc"], tmp_path)
        create_secret(pyb, "guard", tmp_path, "guard.crt", "guard.key")
        pyb.apply(deployment("guard", ["python3", "-c", WEBHOOK]))
        pyb.apply(service("guard"))
        pyb.wait(Deployment, "guard", "Available")
        pyb.settle()
        pyb.apply(webhook_configuration(namespace, (tmp_path / "ca.crt").read_bytes()))

        def create(name: str) -> str:
            command = ["kubectl", "-n", namespace, "create", "cm", name]
            environment = {**os.environ, "KUBECONFIG": str(pyb.kubeconfig)}
            result = subprocess.run(command, env=environment, capture_output=True, text=True)
            return result.stdout + result.stderr

        assert "created" in create("good")
        assert 'admission webhook "guard.example.com" denied the request' in create("bad")
        url = f"https://guard.{namespace}.svc:443/ask?timeout=2s"
        error_prefix = (
            f'failed calling webhook "guard.example.com": failed to call webhook: Post "{url}"'
        )
        assert f"{error_prefix}: context deadline exceeded" in create("slow")
        pyb.apply(deployment("works", ["sleep", "900"]))
        pyb.wait(Deployment, "works", "Available")
        (pod,) = [each for each in pyb.list(Pod) if each.metadata.labels["app"] == "works"]
        assert [each.name for each in pod.spec.containers] == ["main", "sidecar"]
        assert pod.metadata.annotations["seen"] == "yes"
        scaled_down = {**deployment("guard", ["true"]), "spec": {"replicas": 0}}
        scaled_down["spec"] |= deployment("guard", ["true"])["spec"]
        pyb.apply(scaled_down)
        pyb.wait(Deployment, "guard", lambda current: not current.status.replicas)
        pyb.settle()
        assert f'{error_prefix}: no endpoints available for service "guard"' in create("late")
