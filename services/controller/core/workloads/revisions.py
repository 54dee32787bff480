"""Revisions of a Deployment: numbers and copied annotations on its ReplicaSets.

Source: Kubernetes pkg/controller/deployment/util (SetNewReplicaSetAnnotations).
"""

from collections.abc import Iterable

from pybernetes.api.apps_v1 import Deployment, ReplicaSet
from pybernetes.contracts import auto_rollback
from pybernetes.machinery import well_known

from . import rollout

HISTORY_CHARACTERS_MAX = 2_000
"""Maximum length of the revision-history annotation. Source: maxRevHistoryLengthInChars."""

_NOT_COPIED = frozenset(
    {
        well_known.LAST_APPLIED,
        well_known.REVISION,
        well_known.REVISION_HISTORY,
        auto_rollback.STATE,
        well_known.DESIRED_REPLICAS,
        well_known.MAX_REPLICAS,
        "deprecated.deployment.rollback.to",
    }
)


def of(rs: ReplicaSet) -> int:
    """Return the revision of a ReplicaSet; 0 if it has none. Kubernetes: `Revision`."""
    return rollout.int_annotation(rs, well_known.REVISION) or 0


def annotations(
    deployment: Deployment, new: ReplicaSet | None, old: Iterable[ReplicaSet]
) -> dict[str, str]:
    """Return the annotation changes for the new ReplicaSet, which may not exist yet.

    It gets the highest revision. A ReplicaSet that becomes current again, as after a rollback, gets
    a new revision and keeps its former ones in the revision-history annotation.

    Kubernetes: `SetNewReplicaSetAnnotations`, `copyDeploymentAnnotationsToReplicaSet`.
    """
    existing = new.metadata.annotations if new else {}
    changed = {
        key: value
        for key, value in deployment.metadata.annotations.items()
        if key not in _NOT_COPIED and existing.get(key) != value
    }
    revision = max(map(of, old), default=0) + 1
    before = of(new) if new else 0
    if before < revision:
        changed[well_known.REVISION] = str(revision)
        if well_known.REVISION in existing:
            changed[well_known.REVISION_HISTORY] = _append_to_history(
                existing.get(well_known.REVISION_HISTORY, ""), str(before)
            )
    return changed


def _append_to_history(earlier: str, revision: str) -> str:
    """Append a revision to the history, dropping the oldest entries if it gets too long."""
    revisions = [part for part in earlier.split(",") if part]
    revisions.append(revision)
    while len(",".join(revisions)) > HISTORY_CHARACTERS_MAX:
        del revisions[0]
    return ",".join(revisions)
