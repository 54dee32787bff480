"""Revisions of a StatefulSet or DaemonSet: one ControllerRevision for each template it had.

`kubectl rollout history` and `undo` read them. Each holds a strategic merge patch that restores its
template.

Source: Kubernetes pkg/controller/history, pkg/controller/statefulset (newRevision).
"""

from collections.abc import Container, Iterable, Sequence
from datetime import UTC, datetime
from typing import Any

import msgspec

from pybernetes.api.apps_v1 import ControllerRevision, DaemonSet, StatefulSet
from pybernetes.api.core_v1 import PodTemplateSpec
from pybernetes.contracts.auto_rollback import STATE
from pybernetes.machinery.resource import Json

from ..actions import Create, tree_of
from ..ownership import controller_reference
from .templates import template_hash

HASH = "controller.kubernetes.io/hash"
"""Label of a StatefulSet's revision: the last part of its name."""
POD_HASH = "controller-revision-hash"
"""Pod label: the revision that the pod was created from. Also on a DaemonSet's revisions."""

_MIN_TIME = datetime.min.replace(tzinfo=UTC)


def in_order(revisions: Iterable[ControllerRevision]) -> list[ControllerRevision]:
    """Return the revisions, the oldest first. Kubernetes: `SortControllerRevisions`."""
    return sorted(revisions, key=_oldest_first)


def template_of(revision: ControllerRevision) -> PodTemplateSpec:
    """Return the pod template stored in a revision. Kubernetes: `ApplyRevision`."""
    return msgspec.convert(revision.data["spec"]["template"], PodTemplateSpec)


def find(
    revisions: Iterable[ControllerRevision], template: PodTemplateSpec
) -> ControllerRevision | None:
    """Return the newest revision of a template. Kubernetes: `FindEqualRevisions`."""
    same = [revision for revision in revisions if template_of(revision) == template]
    return max(same, key=_oldest_first, default=None)


def next_number(revisions: Iterable[ControllerRevision]) -> int:
    """Return the next revision number. Kubernetes: `nextRevision`."""
    return max((revision.revision for revision in revisions), default=0) + 1


def name_of(owner: StatefulSet | DaemonSet) -> str:
    """Return the name that a revision of the owner's template gets.

    Kubernetes: `ControllerRevisionName`.
    """
    return f"{owner.metadata.name}-{hash_of(owner)}"


def hash_of(owner: StatefulSet | DaemonSet) -> str:
    """Return the hash of the owner's template and collisionCount.

    Kubernetes: `HashControllerRevision`.
    """
    count = owner.status.collision_count
    if isinstance(owner, StatefulSet) and count is None:
        count = 0  # its first status sets the count to 0, which must not change the hash
    return template_hash(owner.spec.template, count)


def create_revision(owner: StatefulSet | DaemonSet, number: int) -> Create:
    """Return the action that creates a ControllerRevision for the owner's template.

    Kubernetes: `newRevision`, `snapshot`, `getPatch`.
    """
    template = _sort_keys({**tree_of(owner.spec.template), "$patch": "replace"})
    label = POD_HASH if isinstance(owner, DaemonSet) else HASH
    labels = {**owner.spec.template.metadata.labels, label: hash_of(owner)}
    metadata: Json = {
        "name": name_of(owner),
        "namespace": owner.metadata.namespace,
        "labels": labels,
        "annotations": {
            key: value for key, value in owner.metadata.annotations.items() if key != STATE
        },
        "ownerReferences": [controller_reference(owner)],
    }
    tree = {"metadata": metadata, "data": {"spec": {"template": template}}, "revision": number}
    return Create(ControllerRevision, tree)


def surplus(
    revisions: Iterable[ControllerRevision], in_use: Container[str], limit: int | None
) -> Sequence[ControllerRevision]:
    """Return the oldest revisions beyond the history limit; those in use do not count.

    A negative limit keeps all.

    Kubernetes: `truncateHistory`.
    """
    past = [revision for revision in in_order(revisions) if revision.metadata.name not in in_use]
    if limit is None or limit < 0 or len(past) <= limit:
        return ()
    return past[: len(past) - limit]


def _sort_keys(value: Any) -> Any:
    """Sort all keys recursively: kubectl compares templates byte by byte."""
    match value:
        case dict():
            return {key: _sort_keys(value[key]) for key in sorted(value)}
        case list():
            return [_sort_keys(item) for item in value]
        case _:
            return value


def _oldest_first(revision: ControllerRevision) -> tuple[int, datetime, str]:
    meta = revision.metadata
    return (revision.revision, meta.creation_timestamp or _MIN_TIME, meta.name)
