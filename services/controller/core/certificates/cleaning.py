"""Deletes CSRs and PodCertificateRequests that are no longer needed.

Source: Kubernetes pkg/controller/certificates/cleaner. Differs: each is deleted when it expires,
not by a periodic poll.
"""

from base64 import b64decode
from collections.abc import Iterator
from datetime import datetime, timedelta

from pybernetes.api.certificates_v1 import CertificateSigningRequest
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, Delete, Object, RecheckAt
from . import requests

DECIDED_RETENTION = timedelta(hours=1)
"""How long an issued, denied or failed CSR is retained."""
PENDING_RETENTION = timedelta(hours=24)
"""How long a CSR may wait for approval, or for its signer."""
POD_REQUEST_RETENTION = timedelta(minutes=15)
"""How long a PodCertificateRequest is retained, whatever its state."""


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one CSR's reconcile."""

    request: CertificateSigningRequest
    now: datetime


def reconcile(observed: Observed) -> Iterator[Action]:
    """Delete the CSR if it has expired; otherwise requeue it for that time.

    Kubernetes: `CSRCleanerController.handle`.
    """
    if (when := _delete_at(observed)) is not None:
        yield Delete(observed.request) if when <= observed.now else RecheckAt(when)


def reconcile_pod_request(request: Object, now: datetime) -> Iterator[Action]:
    """Delete a PodCertificateRequest if it has expired; otherwise requeue it for that time.

    Kubernetes: `PCRCleanerController.handle`.
    """
    meta = request.metadata
    if meta.creation_timestamp is not None and meta.deletion_timestamp is None:
        when = meta.creation_timestamp + POD_REQUEST_RETENTION
        yield Delete(request) if when <= now else RecheckAt(when)


def _delete_at(observed: Observed) -> datetime | None:
    """Return the earliest time at which any rule lets the CSR be deleted; None if none applies.

    Kubernetes: `isPendingPastDeadline`, `isIssuedPastDeadline`, `isDeniedPastDeadline`,
    `isIssuedExpired`.
    """
    request = observed.request
    deadlines: list[datetime] = []
    if not request.status.conditions and request.metadata.creation_timestamp is not None:
        deadlines.append(request.metadata.creation_timestamp + PENDING_RETENTION)
    approved_for = DECIDED_RETENTION if request.status.certificate else PENDING_RETENTION
    for type_, retention in (
        ("Approved", approved_for),
        ("Denied", DECIDED_RETENTION),
        ("Failed", DECIDED_RETENTION),
    ):
        condition = requests.condition(request, type_)
        if condition is not None and condition.last_update_time is not None:
            deadlines.append(condition.last_update_time + retention)
    if request.status.certificate:
        from cryptography import x509

        first_of_chain = x509.load_pem_x509_certificate(b64decode(request.status.certificate))
        deadlines.append(first_of_chain.not_valid_after_utc)
    return min(deadlines, default=None)
