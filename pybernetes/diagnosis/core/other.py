"""Objects of any other kind, and the controllers' sync errors."""

from collections.abc import Iterator
from datetime import timedelta
from typing import Any, Final

from pybernetes.api.core_v1 import PersistentVolumeClaim, Service
from pybernetes.contracts import webhook_events
from pybernetes.machinery.resource import Json

from . import deletion, steps
from .findings import WARNING, Ref
from .inquiry import NAMES_SHOWN, Cause, Inquiry, last_seen, message_of, waiting
from .snapshot import KINDS, Lookup, metadata_of

EVENT_RECENCY: Final = timedelta(minutes=5)
SYNC_ERROR_RECENCY: Final = timedelta(minutes=5)
_SUCCEEDED: Final = "Succeeded"
"""The condition of an object that runs once, such as a TaskRun; it is Unknown while that runs."""
_GOOD_CONDITIONS: Final = (
    "Ready",
    "Available",
    "Accepted",
    "Programmed",
    "Established",
    _SUCCEEDED,
)
_BY_CONTROLLER: Final[dict[str, type[Any]]] = {
    **{each.resource.kind.lower(): each for each in KINDS},
    **dict.fromkeys(("endpoints", "endpointslice"), Service),
    "persistentvolumebinder": PersistentVolumeClaim,
}
"""The kind that each controller reconciles, keyed by controller name without hyphens."""
_CRDS: Final = Ref(deletion.CRDS, "", "", "")
_MIGRATIONS: Final = Ref("storageversionmigrations.storagemigration.k8s.io", "", "", "")


def of_cluster(inquiry: Inquiry) -> Iterator[Cause]:
    """Yield the CRDs whose deletion is stuck, and the StorageVersionMigrations that are."""
    snapshot = inquiry.snapshot
    for ref, crd in snapshot.look_up(Lookup(_CRDS, metadata_only=True)).items():
        if crd["metadata"].get("deletionTimestamp"):
            yield from deletion.of_other(inquiry, ref, snapshot.look_up(Lookup(ref)).get(ref, crd))
    for ref, migration in snapshot.look_up(Lookup(_MIGRATIONS)).items():
        yield from _stuck_migration(ref, migration)


def check(inquiry: Inquiry, ref: Ref, obj: Json) -> Iterator[Cause]:
    """Yield the faults in the metadata, conditions and events of any object."""
    meta = metadata_of(obj)
    if meta.deletion_timestamp is not None:
        yield from deletion.of_other(inquiry, ref, obj)
        return
    yield from _stuck_migration(ref, obj)
    events = [
        each
        for each in sorted(inquiry.snapshot.events_of(ref), key=last_seen, reverse=True)
        if each.type == "Warning"
        and each.reason != webhook_events.REASON
        and each.involved_object.uid in ("", meta.uid)
        and last_seen(each) >= inquiry.now - EVENT_RECENCY
    ][:NAMES_SHOWN]
    evidence = [f"{each.reason}: {message_of(each)}" for each in events]
    step = steps.kubectl("Check its status", "describe", ref)
    conditions = _conditions(obj)
    for each in (each for each in conditions if each.get("status") != "True"):
        summary = f"Condition {each['type']} of {ref.title} is {each.get('status')}."
        messages = [str(each["message"])] if each.get("message") else []
        reason = str(each.get("reason") or f"Not{each['type']}")
        if each["type"] == _SUCCEEDED and each.get("status") != "False":
            yield waiting(ref, f"{ref.title} is still running.", [*messages, *evidence], step)
        else:
            yield Cause(reason, summary, (ref,), [*messages, *evidence], step)
    for each in _conditions(obj, ("Failed",)):
        if each.get("status") == "True":
            reason = str(each.get("reason") or "Failed")
            messages = [str(each.get("message", ""))]
            yield Cause(reason, f"{ref.title} has failed.", (ref,), [*filter(None, messages)], step)
    if events and not conditions:
        summary = f"{ref.title} has recent Warning events."
        yield Cause(events[0].reason, summary, (ref,), evidence, step, WARNING)


def _stuck_migration(ref: Ref, obj: Json) -> Iterator[Cause]:
    for each in _conditions(obj, ("Running",)) if ref.resource == _MIGRATIONS.resource else ():
        if each.get("status") == "True" and "transient error" in each.get("message", ""):
            step = steps.kubectl("Fix the error; the migration retries", "describe", ref)
            summary = f"{ref.title} cannot rewrite an object."
            yield Cause("MigrationStuck", summary, (ref,), [each["message"]], step, WARNING)


def _conditions(obj: Json, types: tuple[str, ...] = _GOOD_CONDITIONS) -> list[Json]:
    """Return some conditions; by default those that are True when healthy.

    A custom resource's status can have any shape.
    """
    status = obj.get("status")
    conditions = status.get("conditions") if isinstance(status, dict) else None
    if not isinstance(conditions, list):
        return []
    return [each for each in conditions if isinstance(each, dict) and each.get("type") in types]


def sync_errors(inquiry: Inquiry) -> Iterator[Cause]:
    """Yield the recent errors of controllers about objects that the caller has read."""
    for error in inquiry.snapshot.sync_errors:
        kind = _BY_CONTROLLER.get(error.controller.replace("-", ""))
        namespace, _, name = error.key.rpartition("/")
        obj = inquiry.snapshot.get(kind, namespace, name) if kind else None
        if obj and error.time >= inquiry.now - SYNC_ERROR_RECENCY:
            ref = Ref.of(obj)
            summary = f"The {error.controller} controller cannot sync {ref.title}."
            step = steps.on_host("Read its log", "pybernetes logs controller")
            yield Cause("SyncError", summary, (ref,), [error.message], step, WARNING, unless=ref)
