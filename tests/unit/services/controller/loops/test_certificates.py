"""The controllers of CSRs, tokens and the cluster's CA."""

import base64
import hashlib
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from pybernetes.api.certificates_v1 import CertificateSigningRequest as Csr
from pybernetes.api.certificates_v1 import ClusterTrustBundle, PodCertificateRequest
from pybernetes.api.core_v1 import ConfigMap, Namespace, Pod, Secret, ServiceAccount
from pybernetes.machinery import well_known
from pybernetes.services.controller.loops.certificates.unused_tokens import TRACKING_CONFIG_MAP
from tests.support.certificate_requests import private_key, request_tree
from tests.support.simulated_cluster.api import START
from tests.support.simulated_cluster.manifests import pod

APPROVING, SIGNING, CLEANER = (
    f"certificatesigningrequest-{each}" for each in ("approving", "signing", "cleaner")
)
TOKEN = {
    "type": well_known.SERVICE_ACCOUNT_SECRET,
    "annotations": {well_known.SERVICE_ACCOUNT_NAME: "robot"},
}


def certificate(name="ca", end=datetime(2999, 1, 1, tzinfo=UTC)):
    subject = x509.Name.from_rfc4514_string(f"CN={name}")
    key = private_key()
    builder = x509.CertificateBuilder(subject, subject, key.public_key(), 1, START, end)
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def encoded(**texts):
    return {
        key.replace("_", "-"): base64.b64encode(x.encode()).decode() for key, x in texts.items()
    }


def kubelet_request(organization="system:nodes"):
    usages = ("digital signature", "client auth")
    signer = "kube-apiserver-client-kubelet"
    return request_tree("system:node:a", organization, signer=signer, usages=usages, username="me")


@pytest.fixture
def ca(tmp_path):
    file = tmp_path / "ca.crt"
    file.write_bytes(certificate())
    return file


def test_a_kubelet_csr_is_signed_once_its_requester_is_authorized(start, ca):
    key = ca.with_suffix(".key")
    pem = serialization.Encoding.PEM
    pkcs8 = serialization.PrivateFormat.PKCS8
    plain = serialization.NoEncryption()
    key.write_bytes(private_key().private_bytes(pem, pkcs8, plain))
    cluster = start(APPROVING, SIGNING, cluster_signing_cert=ca, cluster_signing_key=key)
    cluster.put(Csr, "node", spec=kubelet_request()["spec"])
    cluster.put(Csr, "admin", spec=kubelet_request("system:masters")["spec"])
    assert not cluster.get(Csr, "node").status.conditions
    cluster.api.permissions.add(("me", "nodeclient"))
    cluster.wait(61)
    assert [x.metadata.name for x in cluster.all(Csr) if x.status.certificate] == ["node"]


@pytest.mark.parametrize("preamble", [b"", b"Issued by our CA\n", b"\xe9\n"])
def test_a_csr_is_deleted_when_its_certificate_expires(start, preamble):
    cluster = start(CLEANER)
    chain = preamble + certificate("leaf", START + timedelta(minutes=1)) + certificate()
    issued = {"certificate": base64.b64encode(chain).decode()}
    cluster.put(Csr, "issued", spec=kubelet_request()["spec"], status=issued)
    cluster.put(
        Csr, "old", creationTimestamp="2025-12-31T00:00:30Z", spec=kubelet_request()["spec"]
    )
    for seconds, left in ((29, ["issued", "old"]), (2, ["issued"]), (30, [])):
        cluster.wait(seconds)
        assert cluster.names(Csr) == left


def test_cluster_info_is_signed_with_a_bootstrap_token_until_it_expires(start):
    cluster = start("token-cleaner", "bootstrap-signer")
    data = encoded(token_id="abcdef", token_secret="s", usage_bootstrap_signing="true")
    data |= encoded(expiration="2026-01-01T00:01:00Z")
    members = {"namespace": "kube-system", "type": well_known.BOOTSTRAP_TOKEN_SECRET, "data": data}
    cluster.put(Secret, "bootstrap-token-abcdef", **members)
    cluster.wait()
    cluster.put(ConfigMap, "cluster-info", namespace="kube-public", data={"kubeconfig": "text"})
    assert "jws-kubeconfig-abcdef" in cluster.get(ConfigMap, "cluster-info").data
    cluster.wait(60)
    assert cluster.get(ConfigMap, "cluster-info").data == {"kubeconfig": "text"}
    assert cluster.names(Secret) == []


def test_the_ca_is_restored_in_namespaces_and_tokens_and_follows_its_file(start, ca):
    cluster = start("root-ca-certificate-publisher", "serviceaccount-token", cluster_ca=ca)
    cluster.put(Namespace, "default")
    cluster.put(ServiceAccount, "robot")
    cluster.put(Secret, "token", **TOKEN)
    for change in (
        lambda: cluster.put(Namespace, "brief") and cluster.delete(Namespace, "brief"),
        lambda: cluster.delete(ConfigMap, "kube-root-ca.crt"),
        lambda: cluster.edit(ConfigMap, "kube-root-ca.crt", data={"ca.crt": "other"}),
        lambda: ca.write_bytes(certificate("rotated")),
    ):
        change()
        cluster.wait(2)
        assert cluster.all(ConfigMap)[-1].data == {"ca.crt": ca.read_text()}
        assert base64.b64decode(cluster.get(Secret, "token").data["ca.crt"]) == ca.read_bytes()


def test_a_token_secret_lives_as_long_as_its_service_account(start):
    cluster = start("serviceaccount-token")
    cluster.delay(ServiceAccount, 5)
    cluster.put(ServiceAccount, "robot", secrets=[{"name": "token"}, {"name": "other"}])
    cluster.put(Secret, "token", **TOKEN)
    assert cluster.get(Secret, "token").data == encoded(token="token of robot", namespace="default")
    cluster.delete(ServiceAccount, "robot")
    cluster.wait(12)
    assert cluster.names(Secret) == []


def test_a_deleted_token_secret_is_removed_from_its_service_account(start):
    cluster = start("serviceaccount-token")
    cluster.put(ServiceAccount, "robot", secrets=[{"name": "token"}, {"name": "other"}])
    cluster.put(Secret, "token", **TOKEN)
    cluster.wait()
    cluster.delete(Secret, "token")
    assert [each.name for each in cluster.get(ServiceAccount, "robot").secrets] == ["other"]


@pytest.mark.parametrize("since", ["2024-01-01", "yesterday"])
def test_unused_legacy_tokens_are_invalidated_once_their_use_is_tracked(start, since):
    cluster = start("legacy-serviceaccount-token-cleaner")
    named = ("unused", "mounted", "deleted")
    cluster.put(ServiceAccount, "robot", secrets=[{"name": name} for name in named])
    for name in (*named, "manual"):
        cluster.put(Secret, name, creationTimestamp="2024-01-01T00:00:00Z", **TOKEN)
    cluster.put(Pod, "web", **pod(volumes=[{"name": "v", "secret": {"secretName": "mounted"}}]))
    cluster.wait()
    cluster.delete(Secret, "deleted")
    cluster.put(ConfigMap, TRACKING_CONFIG_MAP, namespace="kube-system", data={"since": since})
    invalid = [each.metadata.name for each in cluster.all(Secret) if each.metadata.labels]
    assert invalid == ([] if since == "yesterday" else ["unused"])


def test_the_api_servers_signer_has_one_trust_bundle_which_follows_the_ca(start, ca):
    name = "kube-apiserver-serving-clustertrustbundle-publisher"
    cluster = start(name, cluster_ca=ca, emulated_version="1.37")
    (first,) = cluster.names(ClusterTrustBundle)
    cluster.put(ClusterTrustBundle, "a.io:b:c", spec={"signerName": "a.io/b"})
    for change in (
        lambda: cluster.delete(ClusterTrustBundle, first),
        lambda: cluster.edit(ClusterTrustBundle, first, spec={"trustBundle": "other"}),
        lambda: ca.write_bytes(certificate("rotated")),
    ):
        change()
        cluster.wait(2)
        digest = hashlib.sha256(ca.read_bytes()).digest()[:12].hex()
        assert {x.metadata.name: x.spec.trust_bundle for x in cluster.all(ClusterTrustBundle)} == {
            "a.io:b:c": "",
            f"kubernetes.io:kube-apiserver-serving:{digest}": ca.read_text(),
        }


def test_a_pod_certificate_request_is_deleted_after_15_minutes(start):
    cluster = start("podcertificaterequest-cleaner", emulated_version="1.37")
    cluster.put(PodCertificateRequest, "web")
    cluster.wait(15 * 60 - 2)
    assert cluster.names(PodCertificateRequest) == ["web"]
    cluster.wait(4)
    assert cluster.names(PodCertificateRequest) == []
