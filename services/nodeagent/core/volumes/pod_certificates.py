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
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ..pods.environment import Credentials
from .trust_bundles import normalized

NOT_ISSUED: Final = "credential bundle is not issued yet"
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


@dataclass(frozen=True, slots=True)
class Issued:
    """A certificate in use."""

    credentials: Credentials
    refresh_at: datetime
    expires_at: datetime
    warned: frozenset[str] = frozenset()
    """The reasons of the events that it has had."""


@dataclass(frozen=True, slots=True)
class State:
    """What a node knows of one projection. It is not stored: a restart requests anew."""

    issued: Issued | None = None
    pending: Pending | None = None
    refusal: str = ""
    """Set for good once a request is denied or has failed."""

    @property
    def content(self) -> Credentials | str:
        """What to project, or why there is nothing."""
        return self.issued.credentials if self.issued else self.refusal or NOT_ISSUED

    def needs_request(self, now: datetime) -> bool:
        """Whether to create a PodCertificateRequest."""
        is_due = self.issued is None or now >= self.issued.refresh_at
        return is_due and self.pending is None and not self.refusal


def answered(
    state: State, request: PodCertificateRequest | None, revision: int
) -> tuple[State, Warnings]:
    """Apply the pending request, as a cache at `revision` has it."""
    if state.pending is None:
        return state, []
    if request is None:
        is_deleted = revision >= state.pending.revision
        return replace(state, pending=None) if is_deleted else state, []
    meta = request.metadata
    status = request.status
    for each in status.conditions:
        if each.type == "Issued" and status.begin_refresh_at and status.not_after:
            chain = b"".join(normalized(status.certificate_chain))
            credentials = Credentials(state.pending.key, chain)
            return State(Issued(credentials, status.begin_refresh_at, status.not_after)), []
        if each.type in ("Denied", "Failed"):
            reason, message = (
                json.dumps(x, ensure_ascii=False) for x in (each.reason, each.message)
            )
            verb = "was denied" if each.type == "Denied" else "failed"
            event = f"{meta.namespace}/{meta.name} {verb}, reason={reason}, message={message}"
            refusal = f"was permanently {each.type.lower()}: reason={reason} message={message}"
            return State(refusal=f"PodCertificateRequest {refusal}"), [
                (each.type, f"PodCertificateRequest {event}")
            ]
    return state, []


def aged(state: State, now: datetime) -> tuple[State, Warnings]:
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
