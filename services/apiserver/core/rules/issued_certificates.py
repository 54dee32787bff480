"""Validation of the certificate chain and the times in an issued PodCertificateRequest.

The leaf is the first certificate of the chain, the one that was issued to the pod.

Source: Kubernetes pkg/apis/certificates/validation/validation.go.
"""

import base64
import re
import warnings
from datetime import timedelta
from itertools import islice
from typing import TYPE_CHECKING, Final

from pybernetes.formats import pem_blocks
from pybernetes.machinery import timestamps
from pybernetes.machinery.resource import Json

from .. import trees
from . import checks
from .certificate_rules import CERTIFICATE
from .checks import Causes

if TYPE_CHECKING:
    from cryptography import x509

CHAIN_BYTES_MAX: Final = 100 * 1024
LIFETIME_S_MIN: Final = 3600
REFRESH_MARGIN: Final = timedelta(minutes=10)
"""The least time between `beginRefreshAt` and either end of the certificate's validity."""

STUB = "spec.stubPKCS10Request"
"""The field with a certificate signing request, which carries the requested public key."""
_CHAIN = "status.certificateChain"
_NOT_BEFORE = "status.notBefore"
_NOT_AFTER = "status.notAfter"
_BEGIN_REFRESH_AT = "status.beginRefreshAt"
_ONLY_CERTIFICATES: Final = "issued certificate chain must consist entirely of {} PEM blocks"
_ATOMS: Final = r"[\w!#$%&'*+/=?^`{|}~-]+(\.[\w!#$%&'*+/=?^`{|}~-]+)*"
"""Words with single dots between them, such as `first.last` or `example.com`."""
_EMAIL: Final = rf'({_ATOMS}|"[^"]+")@({_ATOMS}|\[[0-9A-Fa-f:.]+\])'
"""`name@domain`. The name may be in quotes, and the domain may be an IP address in brackets."""


def validate(request: Json) -> Causes:
    """Require a chain whose leaf has the requested key, and the times that the status reports."""
    from cryptography import x509

    chain_pem = trees.text_at(request, _CHAIN)
    if len(chain_pem.encode()) > CHAIN_BYTES_MAX:
        yield checks.too_long(_CHAIN, CHAIN_BYTES_MAX)
        return
    chain = list(pem_blocks.blocks(chain_pem))
    leaf = chain[0].certificate() if chain and chain[0].type == CERTIFICATE else None
    if leaf is None:
        yield checks.invalid(_CHAIN, chain_pem, _why_no_leaf(chain))
        return
    errors = list(_validate_alternative_names(leaf))
    csr = x509.load_der_x509_csr(base64.b64decode(trees.text_at(request, STUB)))
    if public_key(leaf) != public_key(csr):
        detail = "leaf certificate was not issued to the requested public key"
        errors.append(checks.invalid(_CHAIN, chain_pem, detail))
    else:
        errors += _require_times(request)
    # Each later stage runs only if all is valid so far, and reports only its first error.
    if not errors:
        errors += islice(_validate_times(request, leaf), 1)
    if not errors:
        errors += islice(_validate_intermediates(chain_pem, chain[1:]), 1)
    yield from errors


def public_key(signed: "x509.Certificate | x509.CertificateSigningRequest") -> object:
    """Return the public key, or None if its type is unknown or it is malformed."""
    from cryptography.exceptions import UnsupportedAlgorithm

    try:
        with warnings.catch_warnings(action="ignore"):  # about deprecated key types
            return signed.public_key()
    except ValueError, UnsupportedAlgorithm:
        return None


def _why_no_leaf(chain: list[pem_blocks.Block]) -> str:
    if not chain:
        return "issued certificate chain must contain at least one certificate"
    if chain[0].type != CERTIFICATE:
        return _ONLY_CERTIFICATES.format(CERTIFICATE)
    return "leaf certificate does not parse as valid X.509"


def _validate_alternative_names(leaf: "x509.Certificate") -> Causes:
    from cryptography import x509

    for names in (extension.value for extension in leaf.extensions):
        if not isinstance(names, x509.SubjectAlternativeName):
            continue
        for name in names.get_values_for_type(x509.DNSName):
            if not name:
                detail = "leaf certificate should not contain empty DNSName"
                yield checks.invalid(_CHAIN, name, detail)
            if ".." in name:
                detail = "leaf certificate's DNSName should not contain '..'"
                yield checks.invalid(_CHAIN, name, detail)
            if name != name.strip("."):
                detail = "leaf certificate's DNSName should not start or end with '.'"
                yield checks.invalid(_CHAIN, name, detail)
        for address in names.get_values_for_type(x509.RFC822Name):
            if not re.fullmatch(_EMAIL, address):
                detail = "leaf certificate should not contain invalid EmailAddress"
                yield checks.invalid(_CHAIN, address, detail)


def _require_times(request: Json) -> Causes:
    for field, detail in (
        (_NOT_BEFORE, "consistent with the issued certificate"),
        (_NOT_AFTER, "consistent with the issued certificate"),
        (_BEGIN_REFRESH_AT, "in the range [notbefore+10min, notafter-10min]"),
    ):
        if not trees.text_at(request, field):
            yield checks.required(field, f"must be present and {detail}")


def _validate_times(request: Json, leaf: "x509.Certificate") -> Causes:
    start = leaf.not_valid_before_utc
    end = leaf.not_valid_after_utc
    for field, name, time in ((_NOT_BEFORE, "NotBefore", start), (_NOT_AFTER, "NotAfter", end)):
        reported = trees.text_at(request, field)
        if timestamps.parse(reported) != time:
            detail = f"must be set to the {name} time encoded in the leaf certificate"
            yield checks.invalid(field, reported, detail)
    lifetime_s = int((end - start).total_seconds())
    limit_s = trees.int_at(request, "spec.maxExpirationSeconds")
    lifetime_ns = lifetime_s * 10**9  # the errors show a Go duration, which counts nanoseconds
    if lifetime_s < LIFETIME_S_MIN:
        yield checks.invalid(_CHAIN, lifetime_ns, "leaf certificate lifetime must be >= 1 hour")
    if lifetime_s > limit_s:
        detail = f"leaf certificate lifetime must be <= spec.maxExpirationSeconds ({limit_s})"
        yield checks.invalid(_CHAIN, lifetime_ns, detail)
    refresh_text = trees.text_at(request, _BEGIN_REFRESH_AT)
    refresh = timestamps.parse(refresh_text)
    if refresh - start < REFRESH_MARGIN:
        yield checks.invalid(
            _BEGIN_REFRESH_AT, refresh_text, f"must be at least 10 minutes after {_NOT_BEFORE}"
        )
    if end - refresh < REFRESH_MARGIN:
        yield checks.invalid(
            _BEGIN_REFRESH_AT, refresh_text, f"must be at least 10 minutes before {_NOT_AFTER}"
        )


def _validate_intermediates(chain_pem: str, blocks: list[pem_blocks.Block]) -> Causes:
    for block in blocks:
        if block.type != CERTIFICATE:
            # Kubernetes' message has this misspelling.
            yield checks.invalid(_CHAIN, chain_pem, _ONLY_CERTIFICATES.format("CERTFICATE"))
        elif block.certificate() is None:
            detail = "intermediate certificate does not parse as valid X.509"
            yield checks.invalid(_CHAIN, chain_pem, detail)
