"""Builds the certificates, stub requests and statuses that signers and nodes send."""

import base64
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ed448, ed25519
from cryptography.hazmat.primitives.serialization import Encoding

from pybernetes.formats.certificates import subject_of
from pybernetes.machinery import timestamps
from pybernetes.machinery.resource import Json
from tests.support.certificate_requests import private_key

START = datetime(2026, 1, 2, 3, tzinfo=UTC)
CA = x509.BasicConstraints(ca=True, path_length=None)


def stub_request(key: Any = None) -> str:
    """Return `spec.stubPKCS10Request` for a private key, by default the shared one."""
    has_own_hash = isinstance(key, ed25519.Ed25519PrivateKey | ed448.Ed448PrivateKey)
    builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([]))
    request = builder.sign(key or private_key(), None if has_own_hash else hashes.SHA256())
    return base64.b64encode(request.public_bytes(Encoding.DER)).decode()


def certificate(
    extensions: Sequence[x509.ExtensionType] = (CA,),
    key: Any = None,
    start: datetime = START,
    lifetime_s: int = 3600,
) -> str:
    """Return a new PEM certificate for a private key; by default a CA's, for the shared key."""
    name = subject_of("signer")
    end = start + timedelta(seconds=lifetime_s)
    public_key = (key or private_key()).public_key()
    builder = x509.CertificateBuilder(
        name, name, public_key, x509.random_serial_number(), start, end
    )
    for extension in extensions:
        builder = builder.add_extension(extension, critical=False)
    return builder.sign(private_key(), hashes.SHA256()).public_bytes(Encoding.PEM).decode()


def condition(kind: str, status: str = "True") -> Json:
    """Return a complete condition."""
    since = timestamps.format(START)
    return {
        "type": kind,
        "status": status,
        "reason": "Told",
        "message": "",
        "lastTransitionTime": since,
    }


def issued(start: datetime = START, lifetime_s: int = 3600) -> Json:
    """Return the status of a PodCertificateRequest that was issued for the shared key."""
    return {
        "conditions": [condition("Issued")],
        "certificateChain": certificate((), start=start, lifetime_s=lifetime_s),
        "notBefore": timestamps.format(start),
        "beginRefreshAt": timestamps.format(start + timedelta(seconds=lifetime_s // 2)),
        "notAfter": timestamps.format(start + timedelta(seconds=lifetime_s)),
    }
