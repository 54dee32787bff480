"""The generic rules of `pybernetes why`, for kinds without their own, such as custom resources.

They judge an object by its conventional conditions, such as Ready, and by its Warning events. This
module also reports the controllers' sync errors.
"""

from collections.abc import Iterator
from datetime import timedelta
from typing import Any, Final

from pybernetes.api.core_v1 import PersistentVolumeClaim, Service
from pybernetes.contracts import webhook_events
from pybernetes.machinery import diagnosed_messages
from pybernetes.machinery.resource import Json

from . import deletion, steps
from .findings import WARNING, Ref
from .gateway_objects import objects_in
from .inquiry import NAMES_SHOWN, Cause, Inquiry, last_seen, message_of, waiting_cause
from .snapshot import KINDS, Lookup, metadata_of

EVENT_RECENCY: Final = timedelta(minutes=5)
SYNC_ERROR_RECENCY: Final = timedelta(minutes=5)
_SUCCEEDED: Final = "Succeeded"
"""The condition of an object that runs once, such as a TaskRun; it is Unknown while that runs."""
_TRUE_WHEN_HEALTHY: Final = (
    "Ready",
    "Available",
    "Accepted",
    "Programmed",
    "Established",
    _SUCCEEDED,
)
_KIND_BY_CONTROLLER: Final[dict[str, type[Any]]] = {
    **{kind.resource.kind.lower(): kind for kind in KINDS},
    **dict.fromkeys(("endpoints", "endpointslice"), Service),
    "persistentvolumebinder": PersistentVolumeClaim,
}
"""The kind that each controller reconciles, keyed by controller name without hyphens."""
_CRDS: Final = Ref.to_all(deletion.CRDS)
_MIGRATIONS: Final = Ref.to_all("storageversionmigrations.storagemigration.k8s.io")


def check_cluster(inquiry: Inquiry) -> Iterator[Cause]:
    """Yield the CRDs whose deletion is stuck, and the stuck StorageVersionMigrations."""
    snapshot = inquiry.snapshot
    for ref, crd in snapshot.look_up(Lookup(_CRDS, metadata_only=True)).items():
        if crd["metadata"].get("deletionTimestamp"):
            whole_crd = snapshot.look_up(Lookup(ref)).get(ref, crd)
            yield from deletion.check_untyped(inquiry, ref, whole_crd)
    for ref, migration in snapshot.look_up(Lookup(_MIGRATIONS)).items():
        yield from _check_migration(ref, migration)


def check(inquiry: Inquiry, ref: Ref, obj: Json) -> Iterator[Cause]:
    """Yield the faults in the metadata, conditions and events of any object."""
    meta = metadata_of(obj)
    if meta.deletion_timestamp is not None:
        yield from deletion.check_untyped(inquiry, ref, obj)
        return
    yield from _check_migration(ref, obj)
    # Take the newest Warning events. Leave out failed webhook calls, and the events of an earlier
    # object with the same name.
    events = [
        event
        for event in sorted(inquiry.snapshot.events_of(ref), key=last_seen, reverse=True)
        if event.type == "Warning"
        and event.reason != webhook_events.REASON
        and event.involved_object.uid in ("", meta.uid)
        and last_seen(event) >= inquiry.now - EVENT_RECENCY
    ][:NAMES_SHOWN]
    evidence = [f"{event.reason}: {message_of(event)}" for event in events]
    next_steps = steps.kubectl("Check its status", "describe", ref)
    health_conditions = _conditions_of_types(obj, _TRUE_WHEN_HEALTHY)
    for condition in health_conditions:
        type_ = condition["type"]
        status = condition.get("status")
        if status == "True":
            continue
        messages = [str(condition["message"])] if condition.get("message") else []
        if type_ == _SUCCEEDED and status != "False":
            yield waiting_cause(
                ref, f"{ref.title} is still running.", messages + evidence, next_steps
            )
        else:
            yield Cause(
                reason=str(condition.get("reason") or f"Not{type_}"),
                summary=f"Condition {type_} of {ref.title} is {status}.",
                chain=(ref,),
                evidence=messages + evidence,
                next_steps=next_steps,
            )
    for condition in _conditions_of_types(obj, ("Failed",)):
        if condition.get("status") == "True":
            message = str(condition.get("message", ""))
            yield Cause(
                reason=str(condition.get("reason") or "Failed"),
                summary=f"{ref.title} has failed.",
                chain=(ref,),
                evidence=[message] if message else [],
                next_steps=next_steps,
            )
    if events and not health_conditions:
        summary = f"{ref.title} has recent Warning events."
        yield Cause(
            reason=events[0].reason,
            summary=summary,
            chain=(ref,),
            evidence=evidence,
            next_steps=next_steps,
            severity=WARNING,
        )


def _check_migration(ref: Ref, obj: Json) -> Iterator[Cause]:
    """Yield a cause if an object is a StorageVersionMigration that is retrying a failed write."""
    if ref.resource != _MIGRATIONS.resource:
        return
    for condition in _conditions_of_types(obj, ("Running",)):
        message = condition.get("message", "")
        is_running = condition.get("status") == "True"
        if is_running and diagnosed_messages.TRANSIENT_MIGRATION_ERROR in message:
            next_steps = steps.kubectl("Fix the error; the migration retries", "describe", ref)
            summary = f"{ref.title} cannot rewrite an object."
            yield Cause(
                reason="MigrationStuck",
                summary=summary,
                chain=(ref,),
                evidence=[message],
                next_steps=next_steps,
                severity=WARNING,
            )


def _conditions_of_types(obj: Json, types: tuple[str, ...]) -> list[Json]:
    """Return an object's conditions of these types. Its status can have any shape."""
    conditions = objects_in(obj.get("status"), "conditions")
    return [condition for condition in conditions if condition.get("type") in types]


def check_sync_errors(inquiry: Inquiry) -> Iterator[Cause]:
    """Yield the recent errors of controllers about objects that the caller has read."""
    for error in inquiry.snapshot.sync_errors:
        kind = _KIND_BY_CONTROLLER.get(error.controller.replace("-", ""))
        namespace, _, name = error.key.rpartition("/")
        obj = inquiry.snapshot.get(kind, namespace, name) if kind else None
        if obj and error.time >= inquiry.now - SYNC_ERROR_RECENCY:
            ref = Ref.of(obj)
            summary = f"The {error.controller} controller cannot sync {ref.title}."
            next_steps = steps.on_host("Read its log", "pybernetes logs controller")
            yield Cause(
                reason="SyncError",
                summary=summary,
                chain=(ref,),
                evidence=[error.message],
                next_steps=next_steps,
                severity=WARNING,
                fallback_for=ref,
            )
