"""A node's client and serving certificates: their CSRs, and when to rotate them. Pure.

Source: Kubernetes, pkg/kubelet/certificate/kubelet.go and client-go's certificate_manager.go.
"""

import base64
import hashlib
import ipaddress
from collections.abc import Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Final

from pybernetes.formats.certificates import subject_of
from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

if TYPE_CHECKING:
    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey

NODES_GROUP: Final = "system:nodes"
NODE_USER_PREFIX: Final = "system:node:"
ROTATE_FRACTION_MIN: Final = 0.7
ROTATE_FRACTION_MAX: Final = 0.9
"""A certificate is rotated at a random point between these fractions of its lifetime."""


@dataclass(frozen=True, slots=True)
class Purpose:
    """The file name, signer and key usages of one kind of certificate."""

    file_name: str
    signer: str
    usages: tuple[str, ...]


CLIENT: Final = Purpose(
    "kubelet-client",
    well_known.KUBELET_CLIENT_SIGNER,
    ("digital signature", "client auth"),
)
"""Authenticates the node to the API server."""
SERVING: Final = Purpose(
    "kubelet-server", well_known.KUBELET_SERVING_SIGNER, ("digital signature", "server auth")
)
"""Authenticates the kubelet API to its clients."""


def request_tree(
    purpose: Purpose, node: str, hosts: Sequence[str], key: "EllipticCurvePrivateKey"
) -> Json:
    """Return a CertificateSigningRequest with a deterministic name.

    `hosts` are the SANs of a serving certificate; a client certificate has none.
    """
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization

    subject = subject_of(f"{NODE_USER_PREFIX}{node}", [NODES_GROUP])
    builder = x509.CertificateSigningRequestBuilder().subject_name(subject)
    if hosts:
        names = x509.SubjectAlternativeName([_general_name(host) for host in hosts])
        builder = builder.add_extension(names, critical=False)
    pem = builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    public = key.public_key().public_bytes(
        serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    )
    parts = (public, purpose.signer.encode(), node.encode(), *map(str.encode, hosts))
    digest = hashlib.sha256(b"\0".join(parts))
    return {
        "apiVersion": "certificates.k8s.io/v1",
        "kind": "CertificateSigningRequest",
        "metadata": {"name": f"node-csr-{digest.hexdigest()[:40]}"},
        "spec": {
            "request": base64.b64encode(pem).decode(),
            "signerName": purpose.signer,
            "usages": list(purpose.usages),
        },
    }


def rotation_deadline(not_before: datetime, not_after: datetime, jitter: float) -> datetime:
    """Return when to rotate a certificate; `jitter` is between 0 and 1."""
    fraction = ROTATE_FRACTION_MIN + (ROTATE_FRACTION_MAX - ROTATE_FRACTION_MIN) * jitter
    return not_before + (not_after - not_before) * fraction


def _general_name(host: str) -> "x509.GeneralName":
    from cryptography import x509

    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)
