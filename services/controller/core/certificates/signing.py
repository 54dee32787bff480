"""Signs approved CSRs with the cluster's CA.

Source: Kubernetes pkg/controller/certificates/signer/signer.go, authority/policies.go.
"""

import base64
from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta
from typing import TYPE_CHECKING

from pybernetes.api.certificates_v1 import CertificateSigningRequest
from pybernetes.formats import certificates
from pybernetes.formats.certificates import subject_in
from pybernetes.machinery import timestamps
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, Patch, tree_of
from . import requests

if TYPE_CHECKING:
    from cryptography import x509

VALIDITY = timedelta(days=365)
"""The default maximum lifetime. Source: --cluster-signing-duration."""
VALIDITY_MIN = timedelta(minutes=10)
BACKDATE = timedelta(minutes=5)
"""How far a certificate's notBefore is backdated, to allow for clock skew."""
SHORT_LIFETIME = timedelta(hours=8)
"""A lifetime below this counts from now; a longer one counts from the backdated start."""

_KEY_USAGE_FLAGS = {
    "signing": "digital_signature",
    "digital signature": "digital_signature",
    "content commitment": "content_commitment",
    "key encipherment": "key_encipherment",
    "key agreement": "key_agreement",
    "data encipherment": "data_encipherment",
    "cert sign": "key_cert_sign",
    "crl sign": "crl_sign",
    "encipher only": "encipher_only",
    "decipher only": "decipher_only",
}
"""The argument of `x509.KeyUsage` for each key usage in a CSR's `spec.usages`."""
_EXTENDED_USAGE_OIDS = {
    "any": "2.5.29.37.0",
    "server auth": "1.3.6.1.5.5.7.3.1",
    "client auth": "1.3.6.1.5.5.7.3.2",
    "code signing": "1.3.6.1.5.5.7.3.3",
    "email protection": "1.3.6.1.5.5.7.3.4",
    "s/mime": "1.3.6.1.5.5.7.3.4",
    "ipsec end system": "1.3.6.1.5.5.7.3.5",
    "ipsec tunnel": "1.3.6.1.5.5.7.3.6",
    "ipsec user": "1.3.6.1.5.5.7.3.7",
    "timestamping": "1.3.6.1.5.5.7.3.8",
    "ocsp signing": "1.3.6.1.5.5.7.3.9",
    "microsoft sgc": "1.3.6.1.4.1.311.10.3.3",
    "netscape sgc": "2.16.840.1.113730.4.1",
}
"""The OID of each extended key usage in a CSR's `spec.usages`."""


@dataclass(frozen=True, slots=True)
class SigningCa:
    """The signing CA's certificate and key, in PEM."""

    certificate: bytes
    key: bytes


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one CSR's reconcile."""

    request: CertificateSigningRequest
    ca: SigningCa
    serial: int
    now: datetime
    validity: timedelta = VALIDITY


def reconcile(observed: Observed) -> Iterator[Action]:
    """Sign an approved CSR, or mark it Failed. Raises ValueError if the CA has expired.

    Kubernetes: `signer.handle`.
    """
    if not needs_signing(observed.request):
        return
    csr = requests.parse(observed.request)
    spec = observed.request.spec
    error = requests.validation_error(spec.signer_name, requests.names_of(csr), spec.usages)
    if error:
        failure = {
            "type": "Failed",
            "status": "True",
            "reason": "SignerValidationFailure",
            "message": error,
            "lastUpdateTime": timestamps.format(observed.now),
        }
        conditions = [*map(tree_of, observed.request.status.conditions), failure]
        yield Patch(observed.request, {"status": {"conditions": conditions}}, subresource="status")
        return
    pem = issue_certificate(observed, csr)
    status = {"certificate": base64.b64encode(pem).decode()}
    yield Patch(observed.request, {"status": status}, subresource="status")


def needs_signing(request: CertificateSigningRequest) -> bool:
    """Whether the CSR is for a built-in signer, approved, and not yet issued, denied or failed."""
    return (
        request.spec.signer_name in requests.SIGNERS
        and not request.status.certificate
        and requests.condition(request, "Approved") is not None
        and requests.condition(request, "Denied") is None
        and requests.condition(request, "Failed") is None
    )


def issue_certificate(observed: Observed, csr: "x509.CertificateSigningRequest") -> bytes:
    """Return the certificate in PEM; only the subject, SANs and key are copied from the CSR.

    Kubernetes: `signer.sign`.
    """
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization

    issuer = x509.load_pem_x509_certificate(observed.ca.certificate)
    key = certificates.key_of(issuer, observed.ca.key)
    not_before, not_after = _validity_period(observed, issuer.not_valid_after_utc)
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject_in(csr))
        .issuer_name(issuer.subject)
        .public_key(csr.public_key())
        .serial_number(observed.serial)
        .not_valid_before(not_before)
        .not_valid_after(not_after)
    )
    for extension, is_critical in _usage_extensions(observed.request.spec.usages):
        builder = builder.add_extension(extension, critical=is_critical)
    builder = builder.add_extension(
        x509.BasicConstraints(ca=False, path_length=None), critical=True
    )
    key_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key())
    builder = builder.add_extension(key_id, critical=False)
    if names := requests.subject_alt_names(csr):
        # RFC 5280 requires the SANs to be critical if the subject is empty.
        is_subject_empty = not list(subject_in(csr))
        builder = builder.add_extension(names, critical=is_subject_empty)
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def _validity_period(observed: Observed, ca_not_after: datetime) -> tuple[datetime, datetime]:
    """Return notBefore and notAfter. Raises ValueError if the CA has expired."""
    if observed.now >= ca_not_after:
        raise ValueError(f"the signer has expired: NotAfter={timestamps.format(ca_not_after)}")
    requested_s = observed.request.spec.expiration_seconds
    lifetime = observed.validity
    if requested_s is not None:
        lifetime = min(max(timedelta(seconds=requested_s), VALIDITY_MIN), lifetime)
    not_after = observed.now + (lifetime if lifetime < SHORT_LIFETIME else lifetime - BACKDATE)
    # Nodes renew at 70 % of the validity period; backdating must not put that point in the past.
    backdate = min(BACKDATE, observed.validity / 10)
    return observed.now - backdate, min(not_after, ca_not_after)


def _usage_extensions(usages: Sequence[str]) -> "Iterator[tuple[x509.ExtensionType, bool]]":
    """Yield the key usage extensions, each with whether it is critical.

    Kubernetes: `keyUsagesFromStrings`.
    """
    from cryptography import x509

    key_usages = {_KEY_USAGE_FLAGS[usage] for usage in usages if usage in _KEY_USAGE_FLAGS}
    if key_usages:
        flags = {flag: flag in key_usages for flag in _KEY_USAGE_FLAGS.values()}
        if not flags["key_agreement"]:  # encipher_only and decipher_only require key_agreement
            flags |= {"encipher_only": False, "decipher_only": False}
        yield x509.KeyUsage(**flags), True
    purposes = dict.fromkeys(
        _EXTENDED_USAGE_OIDS[usage] for usage in usages if usage in _EXTENDED_USAGE_OIDS
    )
    if purposes:
        yield x509.ExtendedKeyUsage(map(x509.ObjectIdentifier, purposes)), False
