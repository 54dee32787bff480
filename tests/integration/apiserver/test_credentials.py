"""CSRs, bootstrap tokens, service account token Secrets and aggregated ClusterRoles."""

import base64
from collections.abc import Iterator
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization

from pybernetes.api.authentication_v1 import TokenReview
from pybernetes.api.certificates_v1 import CertificateSigningRequest
from pybernetes.api.core_v1 import ConfigMap, Secret, ServiceAccount
from pybernetes.api.rbac_v1 import ClusterRole
from pybernetes.pytest import Cluster, Clusters, Pyb
from tests.support.certificate_requests import private_key, request_tree


@pytest.fixture(scope="module")
def pyb_cluster(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(nodes=0) as cluster:
        yield cluster


@pytest.mark.usefixtures("kubectl")
def test_approved_csr_yields_a_working_client_certificate(pyb: Pyb, tmp_path: Path) -> None:
    pyb.apply(request_tree("anna", "devs"))
    pyb.settle()
    assert pyb.get(CertificateSigningRequest, "anna").status.certificate == ""
    pyb.kubectl("certificate", "approve", "anna")
    csr = pyb.wait(CertificateSigningRequest, "anna", lambda item: item.status.certificate)
    (tmp_path / "anna.crt").write_bytes(base64.b64decode(csr.status.certificate))
    key = private_key().private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )
    (tmp_path / "anna.key").write_bytes(key)
    files = (f"--client-certificate={tmp_path}/anna.crt", f"--client-key={tmp_path}/anna.key")
    username = pyb.kubectl(*files, "auth", "whoami", "-o=jsonpath={.status.userInfo.username}")
    assert username == "anna"


def test_node_client_csr_is_auto_approved(pyb: Pyb) -> None:
    kubelet = "kube-apiserver-client-kubelet"
    usages = ["digital signature", "client auth"]
    pyb.apply(request_tree("system:node:new", "system:nodes", signer=kubelet, usages=usages))
    pyb.wait(CertificateSigningRequest, "new", lambda item: item.status.certificate)


def test_token_secret_is_populated_and_deleted_with_its_service_account(pyb: Pyb) -> None:
    metadata = {"name": "bot", "annotations": {"kubernetes.io/service-account.name": "bot"}}
    type_ = "kubernetes.io/service-account-token"
    pyb.apply({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "bot"}})
    pyb.apply({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": type_})
    secret = pyb.wait(Secret, "bot", lambda item: item.data.get("token"))
    assert sorted(secret.data) == ["ca.crt", "namespace", "token"]
    token = base64.b64decode(secret.data["token"]).decode()

    async def review_token() -> str:
        client = (await pyb.cluster.access()).client
        review = await client.create(TokenReview, {"spec": {"token": token}})
        return review.status.user.username

    assert pyb.cluster.run(review_token()) == f"system:serviceaccount:{pyb.namespace}:bot"
    assert "kubernetes.io/legacy-token-last-used" in pyb.get(Secret, "bot").metadata.labels
    invalid_label = "kubernetes.io/legacy-token-invalid-since=2026-01-01"
    pyb.kubectl("label", "secret/bot", invalid_label)
    assert pyb.cluster.run(review_token()) == ""
    pyb.delete("serviceaccount", "bot")
    pyb.settle()
    assert pyb.list(Secret) == []
    assert [item.metadata.name for item in pyb.list(ServiceAccount)] == ["default"]


def test_cluster_info_is_signed_with_the_bootstrap_token(pyb: Pyb) -> None:
    token_data = {"token-id": "abcdef", "token-secret": "s", "usage-bootstrap-signing": "true"}
    metadata = {"name": "cluster-info", "namespace": "kube-public"}
    info = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}
    pyb.apply({**info, "data": {"kubeconfig": "x"}})
    token = {"name": "bootstrap-token-abcdef", "namespace": "kube-system"}
    type_ = "bootstrap.kubernetes.io/token"
    tree = {"apiVersion": "v1", "kind": "Secret", "metadata": token, "type": type_}
    pyb.apply({**tree, "stringData": token_data})
    pyb.settle()

    async def read() -> ConfigMap:
        client = (await pyb.cluster.access()).client
        return await client.get(ConfigMap, "cluster-info", "kube-public")

    assert sorted(pyb.cluster.run(read()).data) == ["jws-kubeconfig-abcdef", "kubeconfig"]


def test_aggregated_cluster_role_collects_rules(pyb: Pyb) -> None:
    group = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole"}
    rule = {"clusterRoleSelectors": [{"matchLabels": {"part": "yes"}}]}
    rules = [{"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}]
    pyb.apply({**group, "metadata": {"name": "whole"}, "aggregationRule": rule})
    metadata = {"name": "part", "labels": {"part": "yes"}}
    pyb.apply({**group, "metadata": metadata, "rules": rules})
    pyb.settle()
    assert pyb.get(ClusterRole, "whole").rules == pyb.get(ClusterRole, "part").rules
