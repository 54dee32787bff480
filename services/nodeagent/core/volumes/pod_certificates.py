"""The state of a `podCertificate` projection: its certificate, and the request for the next. Pure.

Source: kubelet, pkg/kubelet/podcertificate. Differs: a refresh has no jitter, and a deleted request
is replaced at the pod's next sync, not after 10 to 15 minutes.
"""

import base64
import json
from dataclasses import field, replace
from datetime import datetime, timedelta
from typing import Final

from pybernetes.api.certificates_v1 import PodCertificateRequest
from pybernetes.api.core_v1 import Node, Pod, PodCertificateProjection, ServiceAccount
from pybernetes.machinery.diagnosed_messages import CERTIFICATE_NOT_ISSUED
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ..pods.environment import Credentials
from .trust_bundles import normalize_certificates

OVERDUE_AFTER: Final = timedelta(minutes=10)

Warnings = list[tuple[str, str]]
"""The reasons and messages of events."""


@dataclass(frozen=True, slots=True)
class Pending:
    """A PodCertificateRequest that its signer has not answered."""

    name: str
    revision: int
    """The resourceVersion of its creation."""
    key: bytes = field(repr=False)
    """The private key for which the certificate is requested."""


@dataclass(frozen=True, slots=True)
class Issued:
    """A certificate in use."""

    credentials: Credentials
    refresh_at: datetime
    expires_at: datetime
    warned: frozenset[str] = frozenset()
    """The reasons of the warning events that were emitted for this certificate."""


@dataclass(frozen=True, slots=True)
class State:
    """What a node knows of one projection. It is not stored: a restart requests anew."""

    issued: Issued | None = None
    pending: Pending | None = None
    refusal: str = ""
    """The error message once a request is denied or has failed. No further request is made."""

    @property
    def content(self) -> Credentials | str:
        """The private key and certificate chain to project, or why there are none."""
        if self.issued:
            return self.issued.credentials
        return self.refusal or CERTIFICATE_NOT_ISSUED

    def needs_request(self, now: datetime) -> bool:
        """Whether to create a PodCertificateRequest."""
        is_due = self.issued is None or now >= self.issued.refresh_at
        return is_due and self.pending is None and not self.refusal


def apply_response(
    state: State, request: PodCertificateRequest | None, revision: int
) -> tuple[State, Warnings]:
    """Return the state after the signer's response to the pending request, if there is one.

    `request` is the pending request as an informer's cache has it, or None if it is not in the
    cache. `revision` is the resourceVersion that the cache has reached.
    """
    if state.pending is None:
        return state, []
    if request is None:
        # If the cache is recent enough to have seen the request's creation, someone has deleted the
        # request. Otherwise the cache is just lagging.
        if revision >= state.pending.revision:
            return replace(state, pending=None), []
        return state, []
    meta = request.metadata
    status = request.status
    for condition in status.conditions:
        if condition.type == "Issued" and status.begin_refresh_at and status.not_after:
            chain = b"".join(normalize_certificates(status.certificate_chain))
            credentials = Credentials(state.pending.key, chain)
            return State(Issued(credentials, status.begin_refresh_at, status.not_after)), []
        if condition.type in ("Denied", "Failed"):
            reason = json.dumps(condition.reason, ensure_ascii=False)  # in quotes
            message = json.dumps(condition.message, ensure_ascii=False)
            verb = "was denied" if condition.type == "Denied" else "failed"
            event = f"{meta.namespace}/{meta.name} {verb}, reason={reason}, message={message}"
            outcome = condition.type.lower()
            refusal = f"was permanently {outcome}: reason={reason} message={message}"
            warning = (condition.type, f"PodCertificateRequest {event}")
            return State(refusal=f"PodCertificateRequest {refusal}"), [warning]
    return state, []


def check_deadlines(state: State, now: datetime) -> tuple[State, Warnings]:
    """Warn once that a certificate is overdue for a refresh, and once that it has expired."""
    if (issued := state.issued) is None:
        return state, []
    deadlines = (
        (issued.refresh_at + OVERDUE_AFTER, "CertificateOverdueForRefresh", "refresh overdue"),
        (issued.expires_at, "CertificateExpired", "expired"),
    )
    warnings = [
        (reason, f"PodCertificate {text}")
        for deadline, reason, text in deadlines
        if now > deadline and reason not in issued.warned
    ]
    warned = issued.warned.union(reason for reason, _ in warnings)
    return replace(state, issued=replace(issued, warned=warned)), warnings


def new_request(
    pod: Pod, source: PodCertificateProjection, account: ServiceAccount, node: Node, csr: bytes
) -> Json:
    """Return the PodCertificateRequest for a stub PKCS#10 request (DER)."""
    meta = pod.metadata
    owner = {"apiVersion": "v1", "kind": "Pod", "name": meta.name, "uid": meta.uid}
    spec: Json = {
        "signerName": source.signer_name,
        "podName": meta.name,
        "podUID": meta.uid,
        "serviceAccountName": account.metadata.name,
        "serviceAccountUID": account.metadata.uid,
        "nodeName": node.metadata.name,
        "nodeUID": node.metadata.uid,
        "maxExpirationSeconds": source.max_expiration_seconds,
        "stubPKCS10Request": base64.b64encode(csr).decode(),
        "unverifiedUserAnnotations": source.user_annotations,
    }
    return {
        "metadata": {"generateName": "req-", "ownerReferences": [owner]},
        "spec": {name: value for name, value in spec.items() if value},
    }
