"""Pod certificates and ClusterTrustBundles on Kubernetes 1.37, with the sample signer."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from tests.support.local_cluster import PYBERNETES, LocalCluster, attempt
from tests.support.python_image import provide_python_image
from tests.support.waiting import until

from .test_pod_volumes import apply, pod, wait_for_logs, wait_for_state

KEY_TYPES = ("RSA3072", "RSA4096", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519")
HANDSHAKE = """
import json, os, socket, ssl, threading, time

def peer(*files):
    '''Connect to itself with mutual TLS; return the verified certificate.'''
    server, client = map(ssl.SSLContext, (ssl.PROTOCOL_TLS_SERVER, ssl.PROTOCOL_TLS_CLIENT))
    for each in (server, client):
        each.load_cert_chain(*(f"/v/tls/{name}" for name in files))
        each.load_verify_locations("/v/tls/ca.pem")
        each.verify_mode = ssl.CERT_REQUIRED
        each.verify_flags |= ssl.VERIFY_X509_STRICT
    one, other = socket.socketpair()
    def serve():
        server.wrap_socket(one, server_side=True).send(b"!")
    threading.Thread(target=serve).start()
    connection = client.wrap_socket(other, server_hostname="default.default.svc")
    assert connection.recv(1) == b"!"
    return connection.getpeercert()
"""
ONCE = """
bundles = [[name] for name in os.listdir("/v/tls") if name.endswith(".bundle")]
names = [peer(*files)["subjectAltName"][0][1] for files in (["tls.crt", "tls.key"], *bundles)]
key = os.stat("/v/tls/tls.key")
print(json.dumps([names, oct(key.st_mode & 0o777), key.st_gid]))
"""
FOLLOW = """
last = None
while True:
    if (now := os.readlink("/v/tls/..data")) != last:
        cas = open("/v/tls/ca.pem").read().count("BEGIN")
        print(peer("tls.bundle")["serialNumber"], cas, flush=True)
    last = now
    time.sleep(0.05)
"""


@pytest.fixture(scope="module")
def cluster(pyb_factory, kubectl) -> Iterator[LocalCluster]:
    with pyb_factory.in_processes(kubernetes_version="1.37") as up:
        local = LocalCluster.of(up.spec)
        provide_python_image(local)
        yield local


@contextmanager
def signer(cluster: LocalCluster, name: str) -> Iterator[None]:
    command = (sys.executable, "-m", "pybernetes.testing.pod_signer", name)
    with subprocess.Popen(command, env=cluster.environment) as process:
        try:
            yield
        finally:
            process.terminate()


def tls(name: str, *certificates: dict[str, Any]) -> dict[str, Any]:
    sources = [{"podCertificate": {"signerName": name, **each}} for each in certificates]
    bundle = {"signerName": name, "labelSelector": {}, "path": "ca.pem"}
    return {"tls": {"projected": {"sources": [*sources, {"clusterTrustBundle": bundle}]}}}


def why(cluster: LocalCluster, name: str) -> str:
    return attempt(PYBERNETES, "why", f"pod/{name}", env=cluster.environment).stdout


@pytest.mark.core
def test_pod_waits_for_its_signer_and_verifies_its_certificates(cluster: LocalCluster) -> None:
    name = "example.com/once"
    split = {"keyType": "ED25519", "keyPath": "tls.key", "certificateChainPath": "tls.crt"}
    bundles = ({"keyType": x, "credentialBundlePath": f"{x}.bundle"} for x in KEY_TYPES)
    volumes = tls(name, split, *bundles)
    apply(cluster, pod("once", HANDSHAKE + ONCE, volumes, securityContext={"fsGroup": 2345}))
    until(lambda: f"waits for a certificate from the signer {name}" in why(cluster, "once"))
    with signer(cluster, name):
        names, mode, group = json.loads(wait_for_logs(cluster, "once"))
    assert names == ["spiffe://cluster.local/ns/default/sa/default"] * 7
    has_group = os.geteuid() == 0 or group == 2345  # without root, only the tracer applies fsGroup
    assert mode == ("0o640" if has_group else "0o600")


def test_running_pod_follows_bundles_and_gets_a_certificate_after_a_restart_of_its_node(
    cluster: LocalCluster,
) -> None:
    name = "example.com/follow"
    volumes = tls(name, {"keyType": "ECDSAP256", "credentialBundlePath": "tls.bundle"})

    def last() -> list[str]:
        return cluster.kubectl("logs", "follow").split()[-2:]

    with signer(cluster, name):
        apply(cluster, pod("follow", HANDSHAKE + FOLLOW, volumes))
        wait_for_state(cluster, "follow", "condition=Ready")
        serial, _ = until(last)
    with signer(cluster, name):  # a second CA
        until(last, [serial, "2"])
        cluster.kill("node-1")
        until(lambda: last()[0] != serial, ignoring=(AssertionError,))
    (status,) = cluster.kubectl_json("get", "pod/follow")["status"]["containerStatuses"]
    assert (status["ready"], status["restartCount"]) == (True, 0)


def test_denied_request_is_reported(cluster: LocalCluster) -> None:
    name = "example.com/deny"
    annotations = {"example.com/role": "admin"}
    source = {"keyType": "ED25519", "keyPath": "key", "userAnnotations": annotations}
    with signer(cluster, name):
        apply(cluster, pod("denied", "", tls(name, source)))
        until(lambda: "permanently denied" in cluster.kubectl("events", "--for=pod/denied"))
    assert 'was denied, reason="InvalidUnverified' in cluster.kubectl("events", "--for=pod/denied")


def test_signer_names_the_version_that_it_needs(pyb_factory) -> None:
    with pyb_factory(runtime="fake") as default:
        command = (sys.executable, "-m", "pybernetes.testing.pod_signer", "example.com/a")
        environment = {"KUBECONFIG": str(default.kubeconfig)}
        result = subprocess.run(command, env=environment, capture_output=True, check=False)
    assert (result.returncode, b"--kubernetes-version 1.37" in result.stderr) == (1, True)


def test_node_declares_its_features(cluster: LocalCluster) -> None:
    status = cluster.kubectl_json("get", "node/node-1")["status"]
    assert "RestartAllContainersOnContainerExits" in status["declaredFeatures"]
    assert status["nodeInfo"]["runningInUserNamespace"] in (True, False)


def test_events_of_the_node_have_its_uid(cluster: LocalCluster) -> None:
    uid = cluster.kubectl_json("get", "node/node-1")["metadata"]["uid"]
    selector = f"involvedObject.uid={uid},reason=NodeHasSufficientPID"
    until(lambda: cluster.kubectl_json("get", "events", "--field-selector", selector)["items"])


def test_missing_pull_secret_is_not_reported_without_a_failed_pull(cluster: LocalCluster) -> None:
    apply(cluster, pod("present", "", {}, imagePullSecrets=[{"name": "missing"}]))
    wait_for_logs(cluster, "present")
    until(lambda: "Started" in cluster.kubectl("events", "--for=pod/present"))
    assert "ImagePullSecret" not in cluster.kubectl("events", "--for=pod/present")
