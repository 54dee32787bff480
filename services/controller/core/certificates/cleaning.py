"""Deletes CSRs that are no longer needed.

Source: Kubernetes pkg/controller/certificates/cleaner/cleaner.go. Differs: each CSR is deleted when
it expires, not by an hourly poll.
"""

from collections.abc import Iterator
from datetime import datetime, timedelta

from pybernetes.api.certificates_v1 import CertificateSigningRequest
from pybernetes.machinery.dataclass import dataclass

from ..actions import Action, Delete, RecheckAt
from . import requests

DECIDED = timedelta(hours=1)
"""How long an issued, denied or failed CSR is retained."""
PENDING = timedelta(hours=24)
"""How long a CSR may wait for approval, or for its signer."""


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one CSR's reconcile."""

    request: CertificateSigningRequest
    expires: datetime | None
    """When the issued certificate expires, if there is one."""
    now: datetime


def reconcile(seen: Observed) -> Iterator[Action]:
    """Delete the CSR if it has expired; otherwise requeue it for that time."""
    when = _ends(seen)
    if when is None:
        return
    if when <= seen.now:
        yield Delete(seen.request)
    else:
        yield RecheckAt(when)


def _ends(seen: Observed) -> datetime | None:
    request = seen.request
    ends: list[datetime] = []
    if not request.status.conditions and request.metadata.creation_timestamp is not None:
        ends.append(request.metadata.creation_timestamp + PENDING)
    approved_for = DECIDED if request.status.certificate else PENDING
    for type_, span in (("Approved", approved_for), ("Denied", DECIDED), ("Failed", DECIDED)):
        found = requests.condition(request, type_)
        if found is not None and found.last_update_time is not None:
            ends.append(found.last_update_time + span)
    if seen.expires is not None:
        ends.append(seen.expires)
    return min(ends, default=None)
