"""Builds the CertificateSigningRequests (CSRs) of users and nodes."""

import base64
import ipaddress
from collections.abc import Sequence
from functools import cache

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from pybernetes.machinery.resource import Json


@cache
def private_key() -> ec.EllipticCurvePrivateKey:
    """Return the private key shared by all CSRs."""
    return ec.generate_private_key(ec.SECP256R1())


def request_tree(
    common_name: str,
    *organizations: str,
    signer: str = "kube-apiserver-client",
    usages: Sequence[str] = ("client auth",),
    hosts: Sequence[str] = (),
    **spec: object,
) -> Json:
    """Return a CertificateSigningRequest; `hosts` are DNS names and IP addresses."""
    names = [x509.NameAttribute(NameOID.ORGANIZATION_NAME, each) for each in organizations]
    names.append(x509.NameAttribute(NameOID.COMMON_NAME, common_name))
    builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name(names))
    if hosts:
        builder = builder.add_extension(
            x509.SubjectAlternativeName([*map(_general_name, hosts)]), critical=False
        )
    signed = builder.sign(private_key(), hashes.SHA256())
    pem = signed.public_bytes(serialization.Encoding.PEM)
    return {
        "apiVersion": "certificates.k8s.io/v1",
        "kind": "CertificateSigningRequest",
        "metadata": {"name": common_name.rpartition(":")[2]},
        "spec": {
            "request": base64.b64encode(pem).decode(),
            "signerName": f"kubernetes.io/{signer}",
            "usages": list(usages),
            **spec,
        },
    }


def _general_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)
