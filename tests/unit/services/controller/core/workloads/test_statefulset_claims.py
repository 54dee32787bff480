"""A StatefulSet's PVCs: creation, and ownerReferences for the retention policy."""

from typing import Any

import msgspec
import pytest

from pybernetes.api.apps_v1 import StatefulSet
from pybernetes.api.core_v1 import PersistentVolumeClaim, Pod
from pybernetes.services.controller.core.actions import Patch, RecordEvent
from pybernetes.services.controller.core.workloads import statefulset_claims as claims

SET = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "set"}
POD = {"apiVersion": "v1", "kind": "Pod", "name": "db-1", "uid": "pod"}
CONFIG = {"apiVersion": "v1", "kind": "ConfigMap", "name": "c", "uid": "c"}
CONTROLS = {"controller": True, "blockOwnerDeletion": True}
Refs = list[dict[str, Any]]


def db(scaled: str = "Retain", deleted: str = "Retain", replicas: int = 2) -> StatefulSet:
    tree = {
        "metadata": {"name": "db", "namespace": "default", "uid": "set"},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": "db"}},
            "volumeClaimTemplates": [
                {
                    "metadata": {"name": "data", "labels": {"a": "b"}, "annotations": {"c": "d"}},
                    "spec": {"accessModes": ["ReadWriteOnce"]},
                }
            ],
            "persistentVolumeClaimRetentionPolicy": {"whenScaled": scaled, "whenDeleted": deleted},
        },
    }
    return msgspec.convert(tree, StatefulSet)


def claim(refs: Refs, **metadata: Any) -> dict[str, PersistentVolumeClaim]:
    tree = {"metadata": {"name": "data-db-1", "ownerReferences": refs, **metadata}}
    return {"data-db-1": msgspec.convert(tree, PersistentVolumeClaim)}


def owners(owner: StatefulSet, refs: Refs) -> Refs | None:
    """Return the new ownerReferences of db-1's PVC; None if they are unchanged."""
    pod = msgspec.convert({"metadata": {"name": "db-1", "uid": "pod"}}, Pod)
    result = [*claims.sync_owners(owner, 1, pod, claim(refs))]
    written = [action.tree["metadata"] for action in result if isinstance(action, Patch)]
    return written[0]["ownerReferences"] or [] if written else None


@pytest.mark.parametrize(
    ("scaled", "deleted", "inside", "outside"),
    [
        ("Retain", "Retain", [], []),
        ("Retain", "Delete", [SET | CONTROLS], [SET | CONTROLS]),
        ("Delete", "Retain", [], [POD | CONTROLS]),
        ("Delete", "Delete", [SET | CONTROLS], [POD | CONTROLS]),
    ],
)
def test_pvc_owner_follows_the_retention_policy(
    scaled: str, deleted: str, inside: Refs, outside: Refs
) -> None:
    for replicas, expected in ((2, inside), (1, outside)):
        owner = db(scaled, deleted, replicas)
        assert owners(owner, expected) is None
        for before in ([], [SET | CONTROLS], [POD | CONTROLS], [SET]):
            if before != expected:
                assert owners(owner, before) == expected


def test_foreign_owner_references_are_preserved() -> None:
    owner = db(deleted="Delete")
    assert owners(owner, [CONFIG]) == [CONFIG, SET | CONTROLS]
    assert owners(db(), [CONFIG, SET | CONTROLS]) == [CONFIG]


def test_pvc_with_another_controller_ignores_the_retention_policy() -> None:
    owner = db(deleted="Delete")
    other = CONFIG | {"controller": True}
    assert owners(owner, [other]) is None
    assert owners(owner, [other, SET | CONTROLS]) == [other]
    pod = msgspec.convert({"metadata": {"name": "db-1", "uid": "pod"}}, Pod)
    (event,) = claims.sync_owners(owner, 1, pod, claim([other]))
    assert isinstance(event, RecordEvent)
    assert event.reason == "ConflictingController"


@pytest.mark.parametrize("former", [SET | {"uid": "before"}, POD | {"uid": "before"}])
def test_pvc_with_a_stale_owner_is_left_to_the_garbage_collector(
    former: dict[str, Any],
) -> None:
    assert owners(db("Delete", "Delete"), [former]) is None


def test_pvc_being_deleted_with_the_old_pod_is_not_reused() -> None:
    owner = db("Delete")
    assert claims.are_terminating(owner, 1, claim([POD]))
    assert claims.are_terminating(owner, 1, claim([], deletionTimestamp="2026-01-01T00:00:00Z"))
    assert not claims.are_terminating(owner, 1, claim([SET, CONFIG]))
    assert not claims.are_terminating(owner, 1, {})


def test_missing_pvc_is_created_from_its_template() -> None:
    assert claims.create_missing(db(), 1, claim([])) == []
    (create,) = claims.create_missing(db(deleted="Delete"), 1, {})
    assert create.tree == {
        "metadata": {
            "name": "data-db-1",
            "namespace": "default",
            "labels": {"a": "b", "app": "db"},
            "annotations": {"c": "d"},
        },
        "spec": {"accessModes": ["ReadWriteOnce"]},
    }
    assert create.events is not None
    assert create.events.message == "Create Claim data-db-1 Pod db-1 in StatefulSet db success"
