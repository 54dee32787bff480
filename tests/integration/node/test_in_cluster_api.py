"""In-cluster API access from a pod with its ServiceAccount credentials."""

from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.local_cluster import LocalCluster

pytestmark = [
    pytest.mark.needs("root"),
]

PLAIN = """
import json, os, ssl, urllib.error, urllib.request
home = "/var/run/secrets/kubernetes.io/serviceaccount/"
token = open(home + "token").read()
server = f"https://{os.environ['KUBERNETES_SERVICE_HOST']}:{os.environ['KUBERNETES_SERVICE_PORT']}"
context = ssl.create_default_context(cafile=home + "ca.crt")
def ask(path, body=None):
    headers = {"Authorization": "Bearer " + token, "Content-Type": "application/json"}
    request = urllib.request.Request(server + path, body, headers)
    try:
        return json.load(urllib.request.urlopen(request, context=context, timeout=10))
    except urllib.error.HTTPError as error:
        return json.load(error)
print(open(home + "namespace").read())
print(ask("/api/v1/namespaces/default/pods")["message"])
info = ask("/apis/authentication.k8s.io/v1/selfsubjectreviews", b"{}")["status"]["userInfo"]
print(info["username"], info["extra"]["authentication.kubernetes.io/pod-name"][0])
"""

OFFICIAL = """
from kubernetes import client, config
from kubernetes.client.rest import ApiException
config.load_incluster_config()
try:
    client.CoreV1Api().list_namespaced_pod("default")
except ApiException as error:
    print(error.status, error.body)
review = client.AuthenticationV1Api().create_self_subject_review({})
print(review.status.user_info.username)
"""

VERIFYING = """
import json, ssl, urllib.request
import jwt
home = "/var/run/secrets/kubernetes.io/serviceaccount/"
token = open(home + "token").read()
headers = {"Authorization": "Bearer " + token}
context = ssl.create_default_context(cafile=home + "ca.crt")
issuer = jwt.decode(token, options={"verify_signature": False})["iss"]
found = urllib.request.Request(issuer + "/.well-known/openid-configuration", headers=headers)
document = json.load(urllib.request.urlopen(found, context=context, timeout=10))
keys = jwt.PyJWKClient(document["jwks_uri"], headers=headers, ssl_context=context)
key = keys.get_signing_key_from_jwt(token)
algorithms = document["id_token_signing_alg_values_supported"]
claims = jwt.decode(token, key, algorithms, audience=issuer, issuer=document["issuer"])
print(claims["sub"], claims["kubernetes.io"]["pod"]["name"])
"""


def run_pod(cluster: LocalCluster, name: str, command: list[str], **spec: Any) -> str:
    """Run a pod to completion and return its logs."""
    container = {"name": "main", "image": "python:3.14-slim", "command": command}
    pod = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name},
        "spec": {"restartPolicy": "Never", "containers": [container], **spec},
    }
    cluster.kubectl("create", "-f", "-", stdin=yaml.safe_dump(pod))
    phase = "--for=jsonpath={.status.phase}="
    try:
        cluster.kubectl("wait", f"pod/{name}", phase + "Succeeded", "--timeout=90s")
    except AssertionError as error:
        raise AssertionError(
            f"{error}\n{cluster.kubectl('describe', 'pod', name)}\n{cluster.kubectl('logs', name)}"
        ) from error
    return cluster.kubectl("logs", name)


@pytest.mark.quick
def test_pod_gets_a_token_the_ca_certificate_and_its_namespace(cluster: LocalCluster) -> None:
    output = run_pod(cluster, "plain", ["python3", "-c", PLAIN]).splitlines()
    user = "system:serviceaccount:default:default"
    assert output == [
        "default",
        f'pods is forbidden: User "{user}" cannot list resource "pods" in API group "" '
        'in the namespace "default"',
        f"{user} plain",
    ]


def run_with_libraries(cluster: LocalCluster, name: str, program: str) -> str:
    """Run a Python program that needs third-party libraries."""
    if cluster.runtime != "process":
        pytest.skip("Docker's image may be of another Python than the libraries")
    cluster.kubectl("create", "serviceaccount", name)
    container = {
        "name": "main",
        "image": "python:3.14-slim",
        "command": ["python3", "-c", program],
        "env": [{"name": "PYTHONPATH", "value": "/libraries"}],
        "volumeMounts": [{"name": "libraries", "mountPath": "/libraries", "readOnly": True}],
    }
    volume = {"name": "libraries", "hostPath": {"path": "/libraries"}}
    return run_pod(
        cluster, name, [], serviceAccountName=name, containers=[container], volumes=[volume]
    )


def test_official_client_loads_the_in_cluster_config(cluster: LocalCluster) -> None:
    output = run_with_libraries(cluster, "robot", OFFICIAL)
    assert output.startswith("403 ")
    assert 'User \\"system:serviceaccount:default:robot\\" cannot list' in output
    assert output.splitlines()[-1] == "system:serviceaccount:default:robot"


def test_a_pod_verifies_its_own_token(cluster: LocalCluster) -> None:
    output = run_with_libraries(cluster, "verifier", VERIFYING)
    assert output.strip() == "system:serviceaccount:default:verifier verifier"


def test_automount_service_account_token_false_mounts_no_token(cluster: LocalCluster) -> None:
    path = Path("/var/run/secrets/kubernetes.io/serviceaccount/token")
    program = f"import os; print(os.path.exists({str(path)!r}))"
    command = ["python3", "-c", program]
    output = run_pod(cluster, "shy", command, automountServiceAccountToken=False)
    assert output.strip() == "False"


def test_pod_with_a_missing_service_account_is_rejected(cluster: LocalCluster) -> None:
    with pytest.raises(AssertionError) as raised:
        run_pod(cluster, "lost", ["true"], serviceAccountName="nobody")
    assert (
        'pods "lost" is forbidden: error looking up service account default/nobody: '
        'serviceaccount "nobody" not found'
    ) in str(raised.value)


def test_pod_in_a_new_namespace_waits_for_the_default_service_account(
    cluster: LocalCluster,
) -> None:
    manifest = [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "fresh"}},
        {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": "early", "namespace": "fresh"},
            "spec": {"containers": [{"name": "main", "image": "python:3.14-slim"}]},
        },
    ]
    cluster.kubectl("create", "-f", "-", stdin=yaml.safe_dump_all(manifest))
    pod = cluster.kubectl_json("get", "pod", "early", "-n", "fresh")
    assert pod["spec"]["serviceAccountName"] == "default"
    (mount,) = pod["spec"]["containers"][0]["volumeMounts"]
    assert mount["name"].startswith("kube-api-access-")
    cluster.kubectl("delete", "namespace", "fresh")
