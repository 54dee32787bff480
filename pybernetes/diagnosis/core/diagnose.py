"""What is wrong with a cluster, or with one object."""

from datetime import datetime

from pybernetes.machinery.resource import Json

from .findings import ERROR, Finding, LogRequest, Ref
from .snapshot import Snapshot


def everything(snapshot: Snapshot, now: datetime, namespace: str = "") -> list[Finding]:
    """Return one finding for each root cause, worst first."""
    found = []
    for pod in snapshot.suspect_pods():
        meta = pod.metadata
        for each in pod.status.container_statuses:
            waiting = each.state.waiting
            if waiting and waiting.message and namespace in ("", meta.namespace):
                chain = [Ref.of(pod)]
                owner = pod
                while owner := snapshot.controller_of(owner):
                    chain.insert(0, Ref.of(owner))
                log = LogRequest(meta.namespace, meta.name, each.name, previous=True)
                wanted = log if each.restart_count else None
                found.append(
                    Finding(ERROR, waiting.reason, waiting.message, tuple(chain), wants_log=wanted)
                )
    return found


def explain(snapshot: Snapshot, ref: Ref, now: datetime) -> list[Finding]:
    """Return what is wrong with one object, or what it still waits for. Empty if it is healthy."""
    return [each for each in everything(snapshot, now, ref.namespace) if ref in each.chain]


def explain_other(snapshot: Snapshot, ref: Ref, obj: Json, now: datetime) -> list[Finding]:
    """Like `explain`, for an object of a kind outside `KINDS`; its metadata alone will do."""
    return explain(snapshot, ref, now)
