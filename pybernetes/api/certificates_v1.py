# Generated from protos/kube by tools/genkube.py. Do not edit.
"""The kinds of certificates.k8s.io/v1."""

from datetime import datetime
from typing import ClassVar

from msgspec import Struct, field

from pybernetes.machinery.resource import Resource

from ._names import json_name
from .meta_v1 import ListMeta, ObjectMeta


class CertificateSigningRequestSpec(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The certificate request and the identity of the requester."""

    request: str = ""
    signer_name: str = ""
    expiration_seconds: int | None = None
    usages: tuple[str, ...] = ()
    username: str = ""
    uid: str = ""
    groups: tuple[str, ...] = ()
    extra: dict[str, tuple[str, ...]] = {}


class CertificateSigningRequestCondition(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The approval, denial or failure of a CSR."""

    type: str = ""
    status: str = ""
    reason: str = ""
    message: str = ""
    last_update_time: datetime | None = None
    last_transition_time: datetime | None = None


class CertificateSigningRequestStatus(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The approval state of a CSR and the issued certificate."""

    conditions: tuple[CertificateSigningRequestCondition, ...] = ()
    certificate: str = ""


class CertificateSigningRequest(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A CertificateSigningRequest (CSR) requests a certificate. After it is approved, the signer writes the certificate to its status."""

    resource: ClassVar[Resource] = Resource(
        "certificates.k8s.io", "v1", "CertificateSigningRequest", "certificatesigningrequests", False
    )
    api_version: str = field(default_factory=lambda: "certificates.k8s.io/v1")
    kind: str = field(default_factory=lambda: "CertificateSigningRequest")
    metadata: ObjectMeta = ObjectMeta()
    spec: CertificateSigningRequestSpec = CertificateSigningRequestSpec()
    status: CertificateSigningRequestStatus = CertificateSigningRequestStatus()


class CertificateSigningRequestList(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A list of CertificateSigningRequest objects."""

    api_version: str = field(default_factory=lambda: "certificates.k8s.io/v1")
    kind: str = field(default_factory=lambda: "CertificateSigningRequestList")
    metadata: ListMeta = ListMeta()
    items: tuple[CertificateSigningRequest, ...] = ()
