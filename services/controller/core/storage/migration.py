"""Runs the StorageVersionMigrations of a resource one at a time, and updates their status.

A migration rewrites all stored objects of a resource. It gets the Running condition, then a
resourceVersion. `loops/storage/rewriting.py` rewrites the objects up to that version, and the
migration ends as Succeeded or Failed. For a custom resource, the CRD's status is updated too.

Source: Kubernetes pkg/controller/storageversionmigrator. Differs: a failed migration never changes
the CRD's status.storedVersions.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta

from pybernetes.api.apiextensions_v1 import CustomResourceDefinition
from pybernetes.api.storagemigration_v1 import StorageVersionMigration
from pybernetes.machinery import conditions, diagnosed_messages
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, Patch, RecheckAt, tree_of

VERBS = ("update", "patch", "list")
"""The verbs that a resource must support."""
DISCOVERY_GRACE = timedelta(minutes=1)
"""How long a new migration waits for its resource to appear."""
_RUNNING_MESSAGE = "The migration is running"
_COMPLETED_MESSAGE = "Migration completed"
_MIGRATING = "StorageMigrating"


@dataclass(frozen=True, slots=True)
class RewriteProgress:
    """How far the objects of a migration have been rewritten."""

    total: int | None = None
    """The number of objects that are older than the migration; None until they are counted."""
    done: int = 0
    error: str = ""
    """The last error; it is transient unless `is_over`."""
    is_over: bool = False


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    migration: StorageVersionMigration
    crd: CustomResourceDefinition | None
    resource: Resource | None
    """The resource to migrate, as discovery lists it; None if it is not listed."""
    latest_resource_version: str
    """The resource's latest resourceVersion, fetched only if the migration has none yet.

    It is also empty if the resource does not support all of VERBS.
    """
    progress: RewriteProgress
    now: datetime


def pick(migrations: Sequence[StorageVersionMigration]) -> StorageVersionMigration | None:
    """Return the migration of a resource that is running, or else the oldest that waits."""
    unfinished = (
        migration
        for migration in migrations
        if _is_condition_true(migration, "Running") or not _has_ended(migration)
    )
    return min(unfinished, key=_running_then_oldest, default=None)


def _running_then_oldest(migration: StorageVersionMigration) -> tuple[bool, str, str]:
    meta = migration.metadata
    is_waiting = not _is_condition_true(migration, "Running")
    return is_waiting, str(meta.creation_timestamp), meta.name


def is_rewriting(migration: StorageVersionMigration) -> bool:
    """Whether the migration's objects are to be rewritten now."""
    is_running = _is_condition_true(migration, "Running") and not _has_ended(migration)
    return is_running and bool(migration.status.resource_version)


def reconcile(observed: Observed) -> Iterator[Action]:
    """Take the migration's next step. Kubernetes: `SVMController.sync`."""
    migration = observed.migration
    progress = observed.progress
    if _has_ended(migration):  # another client has set Succeeded or Failed, but it is still Running
        yield from _finish_ended(observed)
    elif not _is_condition_true(migration, "Running"):
        yield from _set_running(observed, _RUNNING_MESSAGE)
    elif not migration.status.resource_version:
        yield from _begin(observed)
    elif progress.is_over:
        error = ""
        if progress.error:
            error = f"migration encountered unhandled error: {progress.error}"
        yield from _finish(observed, error)
    elif progress != RewriteProgress():  # there is some progress to report
        yield from _set_running(observed, _progress_message(progress))


def _begin(observed: Observed) -> Iterator[Action]:
    """Record the CRD's generation, and the resourceVersion up to which objects are rewritten.

    Kubernetes: `ResourceVersionController.sync`.
    """
    migration = observed.migration
    resource = observed.resource
    if resource is None:
        deadline = (migration.metadata.creation_timestamp or observed.now) + DISCOVERY_GRACE
        if deadline > observed.now:
            yield RecheckAt(deadline)
        else:
            yield from _finish(observed, "resource does not exist in discovery")
    elif not observed.latest_resource_version:  # the resource lacks one of VERBS
        name = f"{resource.group}/{resource.version}, Resource={resource.plural}"
        text = f'resource "{name}" does not support discovery operations: [{" ".join(VERBS)}]'
        yield from _finish(observed, text)
    else:
        if observed.crd is not None:
            text = f"Migration {migration.metadata.name} is running"
            yield _patch_crd(observed.crd, "MigrationRunning", text, observed.now, status={})
        yield _status_patch(migration, {"resourceVersion": observed.latest_resource_version})


def _progress_message(progress: RewriteProgress) -> str:
    text = _RUNNING_MESSAGE
    total = progress.total
    if total is not None and total > progress.done:
        text += f", {total - progress.done}/{total} objects not yet migrated"
    elif total is not None:
        text += f", {total} objects verified migrated"
    if not progress.error:
        return text
    return f"{text}; {diagnosed_messages.TRANSIENT_MIGRATION_ERROR}: {progress.error}"


def _set_running(observed: Observed, message: str) -> Iterator[Action]:
    """Set the Running condition with this message. Kubernetes: `markAsActive`."""
    old = [*map(tree_of, observed.migration.status.conditions)]
    new = conditions.put(
        old, "Running", "True", now=observed.now, reason="MigrationRunning", message=message
    )
    if new != old:
        yield _status_patch(observed.migration, {"conditions": new})


def _finish(observed: Observed, error: str) -> Iterator[Action]:
    """End the migration: as Failed with `error`, or as Succeeded if that is empty.

    The CRD is written first, so that a client that waits for the migration finds it updated.
    """
    now = observed.now
    if observed.crd is not None:
        yield from _finish_crd(observed.crd, has_succeeded=not error, now=now)
    result = "Failed" if error else "Succeeded"
    new = conditions.put(
        _conditions_after_running(observed),
        result,
        "True",
        now=now,
        reason=f"StorageVersionMigration{result}",
        message=error or _COMPLETED_MESSAGE,
    )
    yield _status_patch(observed.migration, {"conditions": new})


def _finish_ended(observed: Observed) -> Iterator[Action]:
    """End a migration whose status already has its result."""
    if observed.crd is not None:
        has_succeeded = _is_condition_true(observed.migration, "Succeeded")
        yield from _finish_crd(observed.crd, has_succeeded, observed.now)
    yield _status_patch(observed.migration, {"conditions": _conditions_after_running(observed)})


def _conditions_after_running(observed: Observed) -> list[Json]:
    """Return the migration's conditions, with Running set to False."""
    migration = observed.migration
    return conditions.put(
        map(tree_of, migration.status.conditions),
        "Running",
        "False",
        now=observed.now,
        reason="MigrationCompleted",
        message=_COMPLETED_MESSAGE,
        extra={"observedGeneration": migration.metadata.generation or ""},
    )


def _finish_crd(
    crd: CustomResourceDefinition, has_succeeded: bool, now: datetime
) -> Iterator[Action]:
    """Drop the old stored versions, unless the storage version may have changed meanwhile.

    Kubernetes: `finishCRDMigration`.
    """
    migrating = next(
        (condition for condition in crd.status.conditions if condition.type == _MIGRATING), None
    )
    if migrating is None or migrating.status != "True":
        return
    if not has_succeeded:
        yield _patch_crd(crd, "MigrationFailed", "The migration has failed", now, status={})
    elif migrating.observed_generation == crd.metadata.generation:
        stored = {
            "storedVersions": [version.name for version in crd.spec.versions if version.storage]
        }
        text = "The migration has succeeded and the stored versions have been updated"
        yield _patch_crd(crd, "MigrationSucceeded", text, now, stored)
    else:
        text = (
            "The migration has succeeded but the stored versions have not been updated "
            "due to a generation mismatch"
        )
        yield _patch_crd(crd, "MigrationSucceeded", text, now, status={})


def _patch_crd(
    crd: CustomResourceDefinition, reason: str, message: str, now: datetime, status: Json
) -> Patch:
    """Return the patch that sets a CRD's StorageMigrating condition, and the fields of `status`."""
    new = conditions.put(
        map(tree_of, crd.status.conditions),
        _MIGRATING,
        "True" if reason == "MigrationRunning" else "False",
        now=now,
        reason=reason,
        message=message,
        extra={"observedGeneration": crd.metadata.generation},
    )
    return _status_patch(crd, status | {"conditions": new})


def _status_patch(obj: StorageVersionMigration | CustomResourceDefinition, status: Json) -> Patch:
    return Patch(obj, {"status": status}, subresource="status")


def _is_condition_true(migration: StorageVersionMigration, type_: str) -> bool:
    return any(
        (condition.type, condition.status) == (type_, "True")
        for condition in migration.status.conditions
    )


def _has_ended(migration: StorageVersionMigration) -> bool:
    return _is_condition_true(migration, "Succeeded") or _is_condition_true(migration, "Failed")
