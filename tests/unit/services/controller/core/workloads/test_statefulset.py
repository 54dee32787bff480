"""The StatefulSet reconciler: pod order, rolling updates, revisions and status."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest

from pybernetes.api.apps_v1 import ControllerRevision, StatefulSet
from pybernetes.api.core_v1 import PersistentVolumeClaim, Pod
from pybernetes.machinery import timestamps
from pybernetes.machinery.releases import DEFAULT, NEWEST, Release
from pybernetes.services.controller.core.actions import (
    Action,
    Adopt,
    Batch,
    Create,
    Delete,
    Patch,
    RecheckAt,
)
from pybernetes.services.controller.core.workloads import history, statefulset

NOW = datetime(2026, 1, 1, tzinfo=UTC)
OWNED = [
    {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "u", "controller": True}
]


def db(image: str = "v2", status: dict[str, Any] | None = None, **spec: Any) -> StatefulSet:
    tree = {
        "metadata": {"name": "db", "namespace": "default", "uid": "u", "generation": 3},
        "spec": {
            "replicas": 3,
            "serviceName": "dbs",
            "selector": {"matchLabels": {"app": "db"}},
            "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}},
            "template": {
                "metadata": {"labels": {"app": "db"}},
                "spec": {"containers": [{"name": "c", "image": image}]},
            },
            **spec,
        },
        "status": status or {},
    }
    return msgspec.convert(tree, StatefulSet)


def revision(image: str, number: int, **metadata: Any) -> ControllerRevision:
    tree = history.create_revision(db(image), number).tree
    return msgspec.convert(
        {**tree, "metadata": {**tree["metadata"], **metadata}}, ControllerRevision
    )


OLD = revision("v1", 1)
NEW = revision("v2", 2)


def pod(
    ordinal: int,
    image: str = "v2",
    phase: str = "Running",
    *,
    ready_for_s: int | None = 60,
    is_terminating: bool = False,
    **metadata: Any,
) -> Pod:
    name = f"db-{ordinal}"
    meta = {
        "name": name,
        "namespace": "default",
        "uid": f"u{ordinal}",
        "labels": {
            "app": "db",
            "apps.kubernetes.io/pod-index": str(ordinal),
            "statefulset.kubernetes.io/pod-name": name,
            "controller-revision-hash": revision(image, 0).metadata.name,
        },
        "ownerReferences": OWNED,
    }
    if is_terminating:
        meta["deletionTimestamp"] = timestamps.format(NOW)
    ready = {"type": "Ready", "status": "False"}
    if ready_for_s is not None and phase == "Running":
        since = timestamps.format(NOW - timedelta(seconds=ready_for_s))
        ready = {"type": "Ready", "status": "True", "lastTransitionTime": since}
    tree = {"metadata": meta | metadata, "status": {"phase": phase, "conditions": [ready]}}
    return msgspec.convert(tree, Pod)


def observed(owner: StatefulSet, *pods: Pod, **more: Any) -> statefulset.Observed:
    defaults = {"revisions": (OLD, NEW), "colliding_revision": None, "claims": {}, "now": NOW}
    return statefulset.Observed(owner=owner, pods=pods, **(defaults | more))


def single_actions(inputs: statefulset.Observed) -> Iterator[Action]:
    """Yield the actions of one reconcile, with batches flattened."""
    for action in statefulset.reconcile(inputs):
        yield from action.actions if isinstance(action, Batch) else (action,)


def steps(owner: StatefulSet, *pods: Pod, **more: Any) -> list[str]:
    """Summarize a reconcile's pod and PVC writes: `+db-0 v1` creates, `-db-0` deletes."""
    summary = []
    for action in single_actions(observed(owner, *pods, **more)):
        match action:
            case Create(kind, tree) if kind is Pod:
                image = tree["spec"]["containers"][0]["image"]
                summary.append(f"+{tree['metadata']['name']} {image}")
            case Create(kind, tree) if kind is PersistentVolumeClaim:
                summary.append(f"+{tree['metadata']['name']}")
            case Delete(obj) if isinstance(obj, Pod):
                summary.append(f"-{obj.metadata.name}")
    return summary


PARALLEL = {"podManagementPolicy": "Parallel"}


def rolling(partition: int = 0, max_unavailable: int | str | None = None) -> dict[str, Any]:
    bounds = {"partition": partition, "maxUnavailable": max_unavailable}
    return {"updateStrategy": {"type": "RollingUpdate", "rollingUpdate": bounds}}


def test_ordered_ready_creates_each_pod_after_the_previous_is_available() -> None:
    assert steps(db()) == ["+db-0 v2"]
    assert steps(db(), pod(0, phase="Pending")) == []
    assert steps(db(), pod(0, ready_for_s=None)) == []
    assert steps(db(minReadySeconds=90), pod(0)) == []
    assert steps(db(minReadySeconds=30), pod(0)) == ["+db-1 v2"]
    assert steps(db(), pod(0), pod(2)) == ["+db-1 v2"]
    assert steps(db(), pod(0, is_terminating=True)) == []
    assert steps(db(ordinals={"start": 5})) == ["+db-5 v2"]


def test_ordered_ready_scales_down_in_reverse_order() -> None:
    one = db(replicas=1)
    assert steps(one, pod(0), pod(1), pod(2)) == ["-db-2"]
    assert steps(one, pod(0), pod(1), pod(2, is_terminating=True)) == []
    assert steps(one, pod(0, ready_for_s=None), pod(1), pod(2)) == []
    assert steps(one, pod(0), pod(1), pod(2, ready_for_s=None)) == ["-db-2"]
    assert steps(one, pod(0), pod(1, ready_for_s=None), pod(2, ready_for_s=None)) == []
    assert steps(one, pod(0), pod(1, ready_for_s=None), pod(2)) == ["-db-2"]


def test_parallel_policy_creates_and_deletes_all_pods_at_once() -> None:
    assert steps(db(**PARALLEL)) == ["+db-0 v2", "+db-1 v2", "+db-2 v2"]
    down = [pod(ordinal, ready_for_s=None) for ordinal in range(4)]
    assert steps(db(replicas=1, **PARALLEL), *down) == ["-db-3", "-db-2", "-db-1"]


@pytest.mark.parametrize("phase", ["Failed", "Succeeded"])
@pytest.mark.parametrize("policy", [{}, PARALLEL])
def test_terminal_pod_is_deleted_before_it_is_replaced(phase: str, policy: dict[str, Any]) -> None:
    others = [pod(1), pod(2)]
    assert steps(db(**policy), pod(0, phase=phase), *others) == ["-db-0"]
    assert steps(db(**policy), pod(0, phase=phase, is_terminating=True), *others) == []
    assert steps(db(**policy), *others) == ["+db-0 v2"]


def test_pod_rejected_by_its_node_is_replaced_after_one_second() -> None:
    def rejected(age_s: float) -> Pod:
        created = timestamps.format(NOW - timedelta(seconds=age_s))
        return pod(0, phase="Failed", creationTimestamp=created)

    assert steps(db(), rejected(1)) == ["-db-0"]
    assert steps(db(), rejected(0)) == []
    actions = [*statefulset.reconcile(observed(db(), rejected(0)))]
    assert RecheckAt(NOW + timedelta(seconds=1)) in actions


def test_rolling_update_replaces_one_pod_at_a_time_from_the_highest() -> None:
    old = [pod(ordinal, "v1") for ordinal in range(3)]
    assert steps(db(), *old) == ["-db-2"]
    assert steps(db(), *old[:2], pod(2, "v1", is_terminating=True)) == []
    assert steps(db(), *old[:2]) == ["+db-2 v2"]
    assert steps(db(), *old[:2], pod(2, ready_for_s=None)) == []
    assert steps(db(), *old[:2], pod(2)) == ["-db-1"]


@pytest.mark.parametrize(
    ("max_unavailable", "expected"),
    [(2, ["-db-2", "-db-1"]), ("50%", ["-db-2"]), ("100%", ["-db-2", "-db-1", "-db-0"])],
)
def test_rolling_update_replaces_up_to_max_unavailable_pods(
    max_unavailable: int | str, expected: list[str]
) -> None:
    old = [pod(ordinal, "v1") for ordinal in range(3)]
    assert steps(db(**rolling(max_unavailable=max_unavailable)), *old) == expected


def test_pods_below_the_partition_are_recreated_at_the_current_revision() -> None:
    owner = db(status={"currentRevision": OLD.metadata.name}, **rolling(partition=2))
    old = [pod(0, "v1"), pod(1, "v1")]
    assert steps(owner, *old, pod(2, "v1")) == ["-db-2"]
    assert steps(owner, *old, pod(2)) == []
    assert steps(owner, *old) == ["+db-2 v2"]
    assert steps(owner, pod(1, "v1"), pod(2)) == ["+db-0 v1"]


def test_without_partition_a_pod_not_yet_updated_keeps_its_revision() -> None:
    status = {"currentRevision": OLD.metadata.name}
    owner = db(status=status, updateStrategy={"type": "RollingUpdate"})
    assert steps(owner, pod(1, "v1"), pod(2)) == ["+db-0 v1"]
    assert steps(owner, pod(0, "v1"), pod(1, "v1")) == ["+db-2 v2"]


def test_on_delete_strategy_updates_only_deleted_pods() -> None:
    owner = db(status={"currentRevision": OLD.metadata.name}, updateStrategy={"type": "OnDelete"})
    assert steps(owner, *(pod(ordinal, "v1") for ordinal in range(3))) == []
    assert steps(owner, pod(1, "v1"), pod(2, "v1")) == ["+db-0 v2"]


def test_rollback_of_a_broken_update_waits_for_a_manual_pod_deletion() -> None:
    """As documented for forced roll-backs."""
    broken = pod(2, "v2", ready_for_s=None)
    rolled_back = db("v1", status={"currentRevision": OLD.metadata.name})
    assert steps(rolled_back, pod(0, "v1"), pod(1, "v1"), broken) == []
    assert steps(rolled_back, pod(0, "v1"), pod(1, "v1")) == ["+db-2 v1"]


def test_parallel_update_replaces_an_unavailable_pod_at_max_unavailable() -> None:
    owner = db(**PARALLEL, **rolling(0, 1))
    broken = pod(0, "v1", ready_for_s=None)
    assert steps(owner, broken, pod(1, "v1"), pod(2, "v1")) == ["-db-0"]
    all_broken = [pod(ordinal, "v1", ready_for_s=None) for ordinal in range(3)]
    assert steps(owner, *all_broken) == ["-db-2"]
    assert steps(owner, *all_broken[:2], pod(2, ready_for_s=None)) == []


def test_parallel_update_without_max_unavailable_waits_only_for_higher_ordinals() -> None:
    broken = pod(0, "v1", ready_for_s=None)
    assert steps(db(**PARALLEL, **rolling(2)), broken, pod(1, "v1"), pod(2, "v1")) == ["-db-2"]
    assert steps(db(**PARALLEL, **rolling(2)), broken, pod(1, "v1"), pod(2)) == []
    assert steps(db(**PARALLEL), broken, pod(1, "v1"), pod(2, ready_for_s=None)) == []


def test_foreign_pod_with_a_needed_name_stops_later_batches_scale_down_and_update() -> None:
    first, second = (pod(each, labels={"app": "web"}, ownerReferences=[]) for each in (0, 1))
    assert steps(db(), first) == []
    assert steps(db(**PARALLEL), first) == []
    assert steps(db(replicas=5, **PARALLEL), second) == ["+db-0 v2", "+db-2 v2"]
    assert steps(db(**PARALLEL), pod(0, "v1"), second, pod(2, "v1"), pod(3, "v1")) == []


def test_new_pod_has_its_name_hostname_labels_and_pvcs() -> None:
    templates = [{"metadata": {"name": "data"}}]
    template = {
        "metadata": {"labels": {"app": "db"}, "annotations": {"a": "b"}},
        "spec": {
            "containers": [{"name": "c", "image": "v2"}],
            "hostname": "other",
            "volumes": [{"name": "data", "emptyDir": {}}, {"name": "tmp", "emptyDir": {}}],
        },
    }
    owner = db(volumeClaimTemplates=templates, template=template)
    pvc = msgspec.convert({"metadata": {"name": "data-db-0"}}, PersistentVolumeClaim)
    inputs = observed(owner, revisions=(), claims={"data-db-0": pvc})
    _, create, _ = single_actions(inputs)  # after the revision, batched with the status patch
    assert isinstance(create, Create)
    assert create.tree == {
        "metadata": {
            "name": "db-0",
            "generateName": "db-",
            "namespace": "default",
            "labels": {
                "app": "db",
                "apps.kubernetes.io/pod-index": "0",
                "statefulset.kubernetes.io/pod-name": "db-0",
                "controller-revision-hash": history.name_of(owner),
            },
            "annotations": {"a": "b"},
            "ownerReferences": [{**OWNED[0], "blockOwnerDeletion": True}],
        },
        "spec": {
            "containers": [{"name": "c", "image": "v2"}],
            "hostname": "db-0",
            "subdomain": "dbs",
            "volumes": [
                {"name": "data", "persistentVolumeClaim": {"claimName": "data-db-0"}},
                {"name": "tmp", "emptyDir": {}},
            ],
        },
    }
    assert create.events is not None
    assert create.events.message == "Create Pod db-0 in StatefulSet db successful"


def test_pods_are_adopted_released_and_given_their_labels() -> None:
    orphan = pod(0, ownerReferences=[], labels={"app": "db"})
    relabelled = pod(1, labels={})
    renamed = pod(7, name="db-x")
    actions = [*statefulset.reconcile(observed(db(), orphan, relabelled, renamed))]
    assert Adopt(db(), orphan) in actions
    released = {"metadata": {"ownerReferences": None}}
    assert Patch(relabelled, released) in actions
    assert Patch(renamed, released) in actions
    labels = [
        action.tree["metadata"]["labels"]
        for action in actions
        if isinstance(action, Patch) and "labels" in action.tree.get("metadata", {})
    ]
    assert labels == [
        {"apps.kubernetes.io/pod-index": "0", "statefulset.kubernetes.io/pod-name": "db-0"}
    ]


def reported(owner: StatefulSet, *pods: Pod, **more: Any) -> dict[str, Any]:
    """Return the non-zero fields of the status patch."""
    for action in single_actions(observed(owner, *pods, **more)):
        if isinstance(action, Patch) and action.subresource == "status":
            return {key: value for key, value in action.tree["status"].items() if value}
    return {}


def test_status_reports_replica_counts_and_revisions() -> None:
    owner = db(status={"currentRevision": OLD.metadata.name}, minReadySeconds=10)
    pods = [pod(0, "v1"), pod(1, "v1", is_terminating=True), pod(2, "v2", ready_for_s=4)]
    assert reported(owner, *pods) == {
        "observedGeneration": 3,
        "replicas": 3,
        "readyReplicas": 3,
        "availableReplicas": 2,
        "currentReplicas": 1,
        "updatedReplicas": 1,
        "currentRevision": OLD.metadata.name,
        "updateRevision": NEW.metadata.name,
    }
    actions = statefulset.reconcile(observed(owner, *pods))
    assert RecheckAt(NOW + timedelta(seconds=6)) in [*actions]


def test_update_completes_when_all_pods_are_updated_and_ready() -> None:
    owner = db(status={"currentRevision": OLD.metadata.name})
    status = reported(owner, pod(0), pod(1), pod(2))
    assert status["currentRevision"] == status["updateRevision"] == NEW.metadata.name
    assert status["currentReplicas"] == 3
    assert reported(owner, pod(0), pod(1), pod(2, ready_for_s=None))["currentRevision"] == (
        OLD.metadata.name
    )


@pytest.mark.parametrize(("release", "current"), [(DEFAULT, OLD), (NEWEST, NEW)])
def test_an_on_delete_update_completes_since_1_37(release: Release, current: Any) -> None:
    owner = db(status={"currentRevision": OLD.metadata.name}, updateStrategy={"type": "OnDelete"})
    (write,) = single_actions(observed(owner, pod(0), pod(1), pod(2), release=release))
    assert isinstance(write, Patch)
    assert write.tree["status"]["currentRevision"] == current.metadata.name


def revisions_written(owner: StatefulSet, *pods: Pod, **more: Any) -> list[Any]:
    return [
        (type(action).__name__, action.tree["revision"])
        if isinstance(action, Create | Patch)
        else (type(action).__name__, action.obj.revision)
        for action in single_actions(observed(owner, *pods, **more))
        if (isinstance(action, Create) and action.kind is ControllerRevision)
        or (
            isinstance(action, Patch | Delete | Adopt)
            and isinstance(action.obj, ControllerRevision)
        )
    ]


def test_new_template_creates_a_revision_and_rollback_renumbers_one() -> None:
    assert revisions_written(db("v3")) == [("Create", 3)]
    assert revisions_written(db("v2")) == []
    assert revisions_written(db("v1")) == [("Patch", 3)]
    orphan = revision("v2", 2, ownerReferences=[])
    assert revisions_written(db("v2"), revisions=(OLD, orphan)) == [("Adopt", 2)]


def test_old_revisions_are_deleted_unless_a_pod_uses_them() -> None:
    owner = db("v3", revisionHistoryLimit=0, status={"currentRevision": NEW.metadata.name})
    history_fields = {"revisions": (OLD, NEW, revision("v3", 3))}
    assert revisions_written(owner, pod(0, "v3"), **history_fields) == [("Delete", 1)]
    assert revisions_written(owner, pod(0, "v1"), **history_fields) == []


def test_revision_name_collision_increments_collision_count() -> None:
    inputs = observed(db("v3"), colliding_revision=revision("v4", 1, ownerReferences=[]))
    (write,) = statefulset.reconcile(inputs)
    assert isinstance(write, Patch)
    assert write.tree == {"status": {"collisionCount": 1}}


def test_equal_revision_of_an_earlier_set_is_used_without_a_collision() -> None:
    earlier = revision("v3", 1, ownerReferences=[{**OWNED[0], "uid": "earlier"}])
    status = reported(db("v3"), colliding_revision=earlier)
    assert (status["updateRevision"], "collisionCount" in status) == (earlier.metadata.name, False)


def with_claim(policy: str, *owners: Any, **spec: Any) -> tuple[StatefulSet, dict[str, Any]]:
    """Return a set with two replicas, and the PVC of the second."""
    retention = {"persistentVolumeClaimRetentionPolicy": {"whenDeleted": policy}}
    owner = db(
        replicas=2, volumeClaimTemplates=[{"metadata": {"name": "data"}}], **retention, **spec
    )
    pvc = msgspec.convert({"metadata": {"ownerReferences": owners}}, PersistentVolumeClaim)
    return owner, {"data-db-1": pvc}


def claim_owners(owner: StatefulSet, claims: dict[str, Any], *pods: Pod) -> list[list[str]]:
    return [
        [ref["kind"] for ref in action.tree["metadata"]["ownerReferences"] or ()]
        for action in single_actions(observed(owner, *pods, claims=claims))
        if isinstance(action, Patch) and isinstance(action.obj, PersistentVolumeClaim)
    ]


def test_pvc_gets_its_owner_with_a_new_pending_or_available_pod() -> None:
    owner, claims = with_claim("Delete")
    assert steps(owner, pod(0)) == ["+data-db-1"]
    for second in ([], [pod(1, phase="Pending")], [pod(1)]):
        assert claim_owners(owner, claims, pod(0), *second) == [["StatefulSet"]]
    assert claim_owners(owner, claims, pod(0), pod(1, ready_for_s=None)) == []


def test_retained_pvc_loses_its_owner_although_no_pod_is_ready() -> None:
    unready = [pod(ordinal, ready_for_s=None) for ordinal in (0, 1)]
    assert claim_owners(*with_claim("Retain", *OWNED), *unready) == [[]]


def test_parallel_scale_up_saves_the_pvc_of_a_pod_that_is_still_terminating() -> None:
    former = {"apiVersion": "v1", "kind": "Pod", "name": "db-1", "uid": "u1", "controller": True}
    owner, claims = with_claim("Retain", former, **PARALLEL)
    assert claim_owners(owner, claims, pod(0), pod(1, is_terminating=True)) == [[]]


def test_terminating_statefulset_only_updates_its_status() -> None:
    metadata = msgspec.structs.replace(db("v3").metadata, deletion_timestamp=NOW)
    owner = msgspec.structs.replace(db("v3"), metadata=metadata)
    (write,) = statefulset.reconcile(observed(owner, pod(0, "v1")))
    assert isinstance(write, Patch)
    assert write.tree["status"]["replicas"] == 1
