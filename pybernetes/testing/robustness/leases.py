"""The robustness test's check of etcd leases: keys stay for a TTL after the last renewal."""

from collections.abc import Iterable, Iterator
from dataclasses import field
from math import inf

from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.etcd import rpc_pb2 as pb

from .history import Call, Outcome
from .revisions import Ordered
from .watches import Record


@dataclass(slots=True)
class _LeaseHistory:
    """The client-visible history of a lease."""

    confirmed: list[Call] = field(default_factory=list)
    """Its successful grant and renewals."""

    revoke_requested_s: float = inf
    """When a revocation was first requested."""

    ended_s: float = inf
    """When a revocation first succeeded."""


def check_leases(
    calls: Iterable[Call], ordered: Ordered, recorded: Record, *, rate_max: float = 1.0
) -> Iterator[str]:
    """Yield the leases that expired early, and the writes that used a revoked lease.

    `ordered` says what caused each revision, and `recorded` when a watch first saw it. `rate_max`
    is how fast a member's clock may run: with 2.0, a lease may expire after half of its TTL.
    """
    leases = _lease_histories(calls)
    for revision, ids in ordered.lease_ends.items():
        seen_s = recorded.first_seen_s[revision]
        for id in ids:
            lease_history = leases.get(id)
            if lease_history is None:
                yield f"revision {revision} ended lease {id}, which nobody was granted"
                continue
            if lease_history.revoke_requested_s <= seen_s:
                continue  # it may have been revoked, so it did not have to last for its TTL
            for call in lease_history.confirmed:
                due_s = call.invoked_s + call.answer.TTL / rate_max
                if seen_s < due_s:
                    yield (
                        f"lease {id} ended early, at revision {revision}, seen {seen_s:.4f};"
                        f" not before {due_s:.4f}: {call}"
                    )
    for revision, call in ordered.writers.items():
        events = ordered.world.events[revision]
        used_leases = {event.kv.lease for event in events} - {0}  # a key without a lease has 0
        for lease in used_leases:
            lease_history = leases.get(lease)
            if lease_history is not None and lease_history.ended_s < call.invoked_s:
                yield f"a key was hung on lease {lease}, which had ended: {call}"


def _lease_histories(calls: Iterable[Call]) -> dict[int, _LeaseHistory]:
    leases: dict[int, _LeaseHistory] = {}
    for call in calls:
        request = call.request
        is_ok = call.outcome is Outcome.OK
        if isinstance(request, pb.LeaseGrantRequest):
            if is_ok:
                leases.setdefault(call.answer.ID, _LeaseHistory()).confirmed.append(call)
        elif isinstance(request, pb.LeaseKeepAliveRequest):
            if is_ok and call.answer.TTL > 0:  # otherwise, the lease had already ended
                leases.setdefault(request.ID, _LeaseHistory()).confirmed.append(call)
        elif isinstance(request, pb.LeaseRevokeRequest):
            lease_history = leases.setdefault(request.ID, _LeaseHistory())
            lease_history.revoke_requested_s = min(lease_history.revoke_requested_s, call.invoked_s)
            if is_ok:
                lease_history.ended_s = min(lease_history.ended_s, call.returned_s)
    return leases
