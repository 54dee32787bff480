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
def no_nodes(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(nodes=0) as cluster:
        yield cluster


@pytest.fixture
def space(no_nodes: Cluster) -> Iterator[Pyb]:
    with no_nodes.namespace() as pyb:
        yield pyb


@pytest.mark.usefixtures("kubectl")
def test_an_approved_request_brings_a_certificate_that_opens_the_door(
    space: Pyb, tmp_path: Path
) -> None:
    space.apply(request_tree("anna", "devs"))
    space.settle()
    assert space.get(CertificateSigningRequest, "anna").status.certificate == ""
    space.kubectl("certificate", "approve", "anna")
    asked = space.wait(CertificateSigningRequest, "anna", lambda found: found.status.certificate)
    (tmp_path / "anna.crt").write_bytes(base64.b64decode(asked.status.certificate))
    key = private_key().private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )
    (tmp_path / "anna.key").write_bytes(key)
    files = (f"--client-certificate={tmp_path}/anna.crt", f"--client-key={tmp_path}/anna.key")
    said = space.kubectl(*files, "auth", "whoami", "-o=jsonpath={.status.userInfo.username}")
    assert said == "anna"


def test_a_node_gets_its_certificate_by_itself(space: Pyb) -> None:
    kubelet = "kube-apiserver-client-kubelet"
    usages = ["digital signature", "client auth"]
    space.apply(request_tree("system:node:new", "system:nodes", signer=kubelet, usages=usages))
    space.wait(CertificateSigningRequest, "new", lambda found: found.status.certificate)


def test_a_secret_gets_a_token_and_goes_with_its_account(space: Pyb) -> None:
    metadata = {"name": "bot", "annotations": {"kubernetes.io/service-account.name": "bot"}}
    type_ = "kubernetes.io/service-account-token"
    space.apply({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "bot"}})
    space.apply({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": type_})
    held = space.wait(Secret, "bot", lambda found: found.data.get("token"))
    assert sorted(held.data) == ["ca.crt", "namespace", "token"]
    token = base64.b64decode(held.data["token"]).decode()

    async def ask() -> str:
        client = (await space.cluster.access()).client
        answer = await client.create(TokenReview, {"spec": {"token": token}})
        return answer.status.user.username

    assert space.cluster.run(ask()) == f"system:serviceaccount:{space.namespace}:bot"
    assert "kubernetes.io/legacy-token-last-used" in space.get(Secret, "bot").metadata.labels
    marked = "kubernetes.io/legacy-token-invalid-since=2026-01-01"
    space.kubectl("label", "secret/bot", marked)
    assert space.cluster.run(ask()) == ""
    space.delete("serviceaccount", "bot")
    space.settle()
    assert space.list(Secret) == []
    assert [found.metadata.name for found in space.list(ServiceAccount)] == ["default"]


def test_newcomers_can_trust_what_they_are_told(space: Pyb) -> None:
    told = {"token-id": "abcdef", "token-secret": "s", "usage-bootstrap-signing": "true"}
    metadata = {"name": "cluster-info", "namespace": "kube-public"}
    info = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}
    space.apply({**info, "data": {"kubeconfig": "x"}})
    token = {"name": "bootstrap-token-abcdef", "namespace": "kube-system"}
    type_ = "bootstrap.kubernetes.io/token"
    tree = {"apiVersion": "v1", "kind": "Secret", "metadata": token, "type": type_}
    space.apply({**tree, "stringData": told})
    space.settle()

    async def read() -> ConfigMap:
        client = (await space.cluster.access()).client
        return await client.get(ConfigMap, "cluster-info", "kube-public")

    assert sorted(space.cluster.run(read()).data) == ["jws-kubeconfig-abcdef", "kubeconfig"]


def test_a_role_has_the_rules_of_its_parts(space: Pyb) -> None:
    group = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole"}
    rule = {"clusterRoleSelectors": [{"matchLabels": {"part": "yes"}}]}
    rules = [{"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}]
    space.apply({**group, "metadata": {"name": "whole"}, "aggregationRule": rule})
    metadata = {"name": "part", "labels": {"part": "yes"}}
    space.apply({**group, "metadata": metadata, "rules": rules})
    space.settle()
    assert space.get(ClusterRole, "whole").rules == space.get(ClusterRole, "part").rules
