"""Auto-approves the CSRs of nodes for their own certificates, if they are authorized.

For each CSR that `is_pending`, the controller's loop checks whether the requester has one of the
`sufficient_permissions`, and passes the result to `reconcile`. Unlike Kubernetes, it also approves
renewals of a node's serving certificate and of a proxy's certificate.

Source: Kubernetes pkg/controller/certificates/approver/sarapprove.go.
"""

from collections.abc import Iterator
from datetime import datetime, timedelta

from pybernetes.api.certificates_v1 import CertificateSigningRequest
from pybernetes.contracts import signers
from pybernetes.formats.certificates import subject_in
from pybernetes.machinery import timestamps, well_known
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, Patch, RecheckAt, tree_of
from . import requests

RECHECK_AFTER = timedelta(minutes=1)
"""The requeue delay for an unauthorized CSR; its requester may get the permission later."""

_MESSAGES = {
    "selfnodeclient": "Auto approving self kubelet client certificate after SubjectAccessReview.",
    "nodeclient": "Auto approving kubelet client certificate after SubjectAccessReview.",
    signers.PROXY_RENEWAL: "Auto approving self proxy certificate after SubjectAccessReview.",
}
_SERVING_MESSAGE = "Auto approving the renewal of a kubelet serving certificate for the same names."


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one CSR's reconcile."""

    request: CertificateSigningRequest
    permission: str
    """The subresource for which the requester is authorized; empty if none."""
    now: datetime


def reconcile(observed: Observed) -> Iterator[Action]:
    """Approve the CSR, or requeue it.

    Kubernetes: `sarApprover.handle`, `appendApprovalCondition`.
    """
    if not observed.permission:
        yield RecheckAt(observed.now + RECHECK_AFTER)
        return
    is_serving = observed.request.spec.signer_name == well_known.KUBELET_SERVING_SIGNER
    decision = {
        "type": "Approved",
        "status": "True",
        "reason": "AutoApproved",
        "message": _SERVING_MESSAGE if is_serving else _MESSAGES[observed.permission],
        "lastUpdateTime": timestamps.format(observed.now),
    }
    conditions = [*map(tree_of, observed.request.status.conditions), decision]
    yield Patch(observed.request, {"status": {"conditions": conditions}}, subresource="approval")


def is_pending(request: CertificateSigningRequest) -> bool:
    """Whether the CSR is pending and has a signer that this controller approves for."""
    signer = request.spec.signer_name
    annotations = request.metadata.annotations
    is_renewal = (
        signer == well_known.KUBELET_SERVING_SIGNER and signers.PREVIOUS_CERTIFICATE in annotations
    )
    return (
        (is_renewal or signer in (well_known.KUBELET_CLIENT_SIGNER, signers.PROXY_SIGNER))
        and not request.status.certificate
        and not any(requests.condition(request, type_) for type_ in ("Approved", "Denied"))
    )


def sufficient_permissions(request: CertificateSigningRequest, ca: bytes = b"") -> tuple[str, ...]:
    """Return the CSR subresources on which `create` permission allows auto-approval.

    Any one is sufficient. `ca` is the signer's certificate in PEM; during a rotation, the other CA
    follows it.

    Kubernetes: `isNodeClientCert`, `isSelfNodeClientCert`.
    """
    signer = request.spec.signer_name
    names = requests.names_of(requests.parse(request))
    if requests.validation_error(signer, names, request.spec.usages):
        return ()
    is_own = request.spec.username == names.common_name
    if signer == well_known.KUBELET_CLIENT_SIGNER:
        return ("selfnodeclient", "nodeclient") if is_own else ("nodeclient",)
    if signer == signers.PROXY_SIGNER and is_own:
        return (signers.PROXY_RENEWAL,)
    if signer == well_known.KUBELET_SERVING_SIGNER and is_own and _was_issued_before(request, ca):
        return ("selfnodeclient",)
    return ()


def _was_issued_before(request: CertificateSigningRequest, ca: bytes) -> bool:
    """Whether the CA has issued a certificate, possibly expired, for this subject and SANs.

    The requester proves this by putting its previous certificate into an annotation of the CSR.
    """
    from cryptography import x509
    from cryptography.exceptions import InvalidSignature

    pem = request.metadata.annotations.get(signers.PREVIOUS_CERTIFICATE, "")
    try:
        previous = x509.load_pem_x509_certificate(pem.encode())
        issuers = {
            certificate.subject: certificate for certificate in x509.load_pem_x509_certificates(ca)
        }
        if previous.issuer not in issuers:
            return False
        previous.verify_directly_issued_by(issuers[previous.issuer])
        issued_names = previous.extensions.get_extension_for_class(
            x509.SubjectAlternativeName
        ).value
    except ValueError, TypeError, InvalidSignature, x509.InvalidVersion, x509.ExtensionNotFound:
        return False
    csr = requests.parse(request)
    requested = set(requests.subject_alt_names(csr) or ())
    return subject_in(previous) == subject_in(csr) and requested <= set(issued_names)
