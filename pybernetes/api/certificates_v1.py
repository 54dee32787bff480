# Generated from protos/kube by tools/genkube.py. Do not edit.
"""The kinds of certificates.k8s.io/v1."""

from datetime import datetime
from typing import ClassVar

from msgspec import Struct, field

from pybernetes.machinery.resource import Resource

from ._names import json_name
from .meta_v1 import Condition, ListMeta, ObjectMeta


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


class ClusterTrustBundleSpec(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The CA certificates and their signer."""

    signer_name: str = ""
    trust_bundle: str = ""


class ClusterTrustBundle(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A ClusterTrustBundle holds CA certificates that every pod can mount through a projected volume."""

    resource: ClassVar[Resource] = Resource(
        "certificates.k8s.io", "v1", "ClusterTrustBundle", "clustertrustbundles", False
    )
    api_version: str = field(default_factory=lambda: "certificates.k8s.io/v1")
    kind: str = field(default_factory=lambda: "ClusterTrustBundle")
    metadata: ObjectMeta = ObjectMeta()
    spec: ClusterTrustBundleSpec = ClusterTrustBundleSpec()


class ClusterTrustBundleList(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A list of ClusterTrustBundle objects."""

    api_version: str = field(default_factory=lambda: "certificates.k8s.io/v1")
    kind: str = field(default_factory=lambda: "ClusterTrustBundleList")
    metadata: ListMeta = ListMeta()
    items: tuple[ClusterTrustBundle, ...] = ()


class PodCertificateRequestSpec(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The pod and its public key. Immutable."""

    signer_name: str = ""
    pod_name: str = ""
    pod_uid: str = ""
    service_account_name: str = ""
    service_account_uid: str = ""
    node_name: str = ""
    node_uid: str = ""
    max_expiration_seconds: int | None = None
    stub_pkcs10_request: str = ""
    unverified_user_annotations: dict[str, str] = {}


class PodCertificateRequestStatus(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The signer's response."""

    conditions: tuple[Condition, ...] = ()
    certificate_chain: str = ""
    not_before: datetime | None = None
    begin_refresh_at: datetime | None = None
    not_after: datetime | None = None


class PodCertificateRequest(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A PodCertificateRequest asks a signer for a pod's certificate. The node creates it for a projected volume."""

    resource: ClassVar[Resource] = Resource(
        "certificates.k8s.io", "v1", "PodCertificateRequest", "podcertificaterequests", True
    )
    api_version: str = field(default_factory=lambda: "certificates.k8s.io/v1")
    kind: str = field(default_factory=lambda: "PodCertificateRequest")
    metadata: ObjectMeta = ObjectMeta()
    spec: PodCertificateRequestSpec = PodCertificateRequestSpec()
    status: PodCertificateRequestStatus = PodCertificateRequestStatus()


class PodCertificateRequestList(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A list of PodCertificateRequest objects."""

    api_version: str = field(default_factory=lambda: "certificates.k8s.io/v1")
    kind: str = field(default_factory=lambda: "PodCertificateRequestList")
    metadata: ListMeta = ListMeta()
    items: tuple[PodCertificateRequest, ...] = ()
