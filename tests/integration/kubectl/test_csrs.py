"""CSRs are created, approved and denied with stock kubectl."""

import base64
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from tests.support.apiserver_process import ApiServerProcess


def csr(name: str) -> dict[str, Any]:
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    request = x509.CertificateSigningRequestBuilder().subject_name(subject)
    pem = request.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    return {
        "apiVersion": "certificates.k8s.io/v1",
        "kind": "CertificateSigningRequest",
        "metadata": {"name": name},
        "spec": {
            "request": base64.b64encode(pem).decode(),
            "signerName": "kubernetes.io/kube-apiserver-client",
            "usages": ["client auth"],
            "expirationSeconds": 3600,
        },
    }


def test_approved_csr_cannot_be_denied(kube: ApiServerProcess) -> None:
    kube.kubectl("create", "-f", "-", stdin=csr("anna"))
    row = kube.kubectl("get", "csr", "anna", "--no-headers").split()
    signer = "kubernetes.io/kube-apiserver-client"
    assert row[2:] == [signer, "kubernetes-admin", "60m", "Pending"]
    assert kube.kubectl("certificate", "approve", "anna") == (
        "certificatesigningrequest.certificates.k8s.io/anna approved\n"
    )
    assert kube.kubectl("get", "csr", "anna", "--no-headers").split()[-1] == "Approved"
    stderr = kube.kubectl("certificate", "deny", "anna", fails=True)
    assert stderr == 'error: certificate signing request "anna" is already Approved\n'


def test_csr_is_denied(kube: ApiServerProcess) -> None:
    kube.kubectl("create", "-f", "-", stdin=csr("ben"))
    kube.kubectl("certificate", "deny", "ben")
    assert kube.kubectl("get", "csr", "ben", "--no-headers").split()[-1] == "Denied"
