"""Builds and reads the subject of a certificate or a certificate signing request."""

import warnings
from collections.abc import Sequence
from contextlib import nullcontext
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cryptography import x509


def subject_of(common: str, organizations: Sequence[str] = ()) -> "x509.Name":
    """Return the subject with this common name, which may be of any length."""
    from cryptography import x509
    from cryptography.x509.oid import NameOID

    # RFC 5280 allows 64 characters. Kubernetes ignores that, and its user names can be longer.
    is_long = len(common) > 64
    with warnings.catch_warnings(action="ignore") if is_long else nullcontext():
        user = x509.NameAttribute(NameOID.COMMON_NAME, common, _validate=not is_long)
    groups = [x509.NameAttribute(NameOID.ORGANIZATION_NAME, each) for each in organizations]
    return x509.Name([*groups, user])


def subject_in(signed: "x509.Certificate | x509.CertificateSigningRequest") -> "x509.Name":
    """Return a subject, without cryptography's warning about a long common name."""
    with warnings.catch_warnings(action="ignore"):
        return signed.subject
