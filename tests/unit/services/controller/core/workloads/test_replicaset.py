"""The ReplicaSet reconciler: scaling, deletion order, adoption and status."""

from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec

from pybernetes.api.apps_v1 import ReplicaSet, ReplicaSetStatus
from pybernetes.api.core_v1 import Pod, ReplicationController
from pybernetes.services.controller.core.actions import (
    Adopt,
    Batch,
    Create,
    Delete,
    Patch,
    RecheckAt,
)
from pybernetes.services.controller.core.workloads.replicaset import (
    BURST_REPLICAS,
    Observed,
    reconcile,
)

NOW = datetime(2026, 1, 1, 12, tzinfo=UTC)
OWNED = [
    {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "rs", "controller": True}
]


def replicaset(replicas: int, *, min_ready_s: int = 0, **meta: Any) -> ReplicaSet:
    spec = {
        "replicas": replicas,
        "minReadySeconds": min_ready_s,
        "selector": {"matchLabels": {"app": "web"}},
        "template": {
            "metadata": {"labels": {"app": "web"}},
            "spec": {"containers": [{"name": "c"}]},
        },
    }
    metadata = {"name": "web", "namespace": "ns", "uid": "rs", "generation": 4, **meta}
    return msgspec.convert({"metadata": metadata, "spec": spec}, ReplicaSet)


def pod(name: str, *, ready_s: int | None = None, node: str = "", **more: Any) -> Pod:
    """A pod of `web` that has been ready for `ready_s` seconds."""
    meta = {"name": name, "uid": name, "labels": {"app": "web"}, "ownerReferences": OWNED}
    meta |= more.pop("metadata", {})
    status: dict[str, Any] = {"phase": "Running" if node else "Pending"}
    if ready_s is not None:
        since = (NOW - timedelta(seconds=ready_s)).isoformat()
        ready = {"type": "Ready", "status": "True", "lastTransitionTime": since}
        status["conditions"] = [ready]
    tree = {"metadata": meta, "spec": {"nodeName": node}, "status": status | more}
    return msgspec.convert(tree, Pod)


def actions(rs: ReplicaSet, *pods: Pod, last_error: str = "") -> list[Any]:
    return list(reconcile(Observed(rs, pods, (), NOW, last_error)))


def created(result: list[Any]) -> list[Create]:
    return [
        act
        for batch in result
        if isinstance(batch, Batch)
        for act in batch.actions
        if isinstance(act, Create)
    ]


def deleted(result: list[Any]) -> list[str]:
    return [
        act.obj.metadata.name
        for batch in result
        if isinstance(batch, Batch)
        for act in batch.actions
        if isinstance(act, Delete)
    ]


def status(result: list[Any]) -> dict[str, Any]:
    (patch,) = [act for act in result if isinstance(act, Patch) and act.subresource == "status"]
    return {key: value for key, value in patch.tree["status"].items() if value is not None}


def test_missing_pods_are_created_from_the_template() -> None:
    create, second = created(actions(replicaset(3), pod("a")))
    assert create == second
    assert create.tree["metadata"] == {
        "generateName": "web-",
        "namespace": "ns",
        "labels": {"app": "web"},
        "ownerReferences": [{**OWNED[0], "blockOwnerDeletion": True}],
    }
    assert create.tree["spec"] == {"containers": [{"name": "c"}]}


def test_one_reconcile_creates_at_most_burst_replicas() -> None:
    assert len(created(actions(replicaset(2_000)))) == BURST_REPLICAS


def test_scale_down_deletes_pods_in_deletion_rank_order() -> None:
    settled = pod("settled", ready_s=900, node="n1")
    fresh = pod("fresh", ready_s=5, node="n2")
    unready = pod("unready", node="n3")
    unplaced = pod("unplaced")
    cheap = pod(
        "cheap",
        ready_s=9_000,
        node="n4",
        metadata={"annotations": {"controller.kubernetes.io/pod-deletion-cost": "-1"}},
    )
    all_pods = (settled, fresh, unready, unplaced, cheap)
    order = [deleted(actions(replicaset(count), *all_pods))[-1] for count in (4, 3, 2, 1, 0)]
    assert order == ["unplaced", "unready", "cheap", "fresh", "settled"]


def test_scale_down_prefers_pods_on_the_same_node() -> None:
    alone = pod("alone", ready_s=10, node="n1")
    together = [pod(f"twin-{i}", ready_s=10, node="n2") for i in range(2)]
    assert deleted(actions(replicaset(2), alone, *together))[0].startswith("twin")


def test_scale_down_also_counts_the_unready_pods_of_a_node() -> None:
    alone = pod("alone", node="n1")
    together = [pod(f"twin-{i}", node="n2") for i in range(2)]
    assert deleted(actions(replicaset(2), alone, *together)) == ["twin-0"]


def test_terminating_and_terminal_pods_are_not_counted() -> None:
    terminating = pod("going", node="n", metadata={"deletionTimestamp": NOW.isoformat()})
    terminal = pod("ended", phase="Failed")
    result = actions(replicaset(1), terminating, terminal)
    assert len(created(result)) == 1
    assert "readyReplicas" not in status(result)


def test_a_status_is_current_without_a_field_that_the_api_lacks() -> None:
    idle = msgspec.structs.replace(replicaset(0), status=ReplicaSetStatus(observed_generation=4))
    assert status(actions(idle))["terminatingReplicas"] == 0
    assert list(reconcile(Observed(idle, (), (), NOW, reports_terminating=False))) == []


def test_orphans_are_adopted_and_non_matching_pods_released() -> None:
    orphan = pod("orphan", metadata={"ownerReferences": []})
    relabelled = pod("relabelled", metadata={"labels": {"app": "debug"}})
    result = actions(replicaset(1), orphan, relabelled)
    assert [type(act) for act in result] == [Adopt, Patch, Patch]
    assert result[1].tree == {"metadata": {"ownerReferences": None}}


def test_terminating_replicaset_neither_creates_nor_adopts() -> None:
    terminating = replicaset(3, deletionTimestamp=NOW.isoformat())
    orphan = pod("orphan", metadata={"ownerReferences": []})
    assert [type(act) for act in actions(terminating, orphan)] == [Patch]


def test_availability_waits_for_min_ready_seconds() -> None:
    result = actions(
        replicaset(2, min_ready_s=30),
        pod("a", ready_s=40, node="n"),
        pod("b", ready_s=10, node="n"),
        pod("going", node="n", metadata={"deletionTimestamp": NOW.isoformat()}),
    )
    assert status(result) == {
        "replicas": 2,
        "fullyLabeledReplicas": 2,
        "readyReplicas": 2,
        "availableReplicas": 1,
        "terminatingReplicas": 1,
        "observedGeneration": 4,
    }
    assert result[-1] == RecheckAt(NOW + timedelta(seconds=20))


def test_up_to_date_replicaset_needs_no_action() -> None:
    rs = replicaset(1)
    ready_pod = pod("a", ready_s=10, node="n")
    after = msgspec.structs.replace(
        rs, status=msgspec.convert(status(actions(rs, ready_pod)), type(rs.status))
    )
    assert actions(after, ready_pod) == []


def test_replica_failure_condition_is_written_before_the_retry() -> None:
    result = actions(replicaset(3), pod("a"), last_error='pods "web-x" is forbidden: no')
    assert [type(act) for act in result] == [Patch, Batch]
    assert status(result)["conditions"] == [
        {
            "type": "ReplicaFailure",
            "status": "True",
            "lastTransitionTime": "2026-01-01T12:00:00Z",
            "reason": "FailedCreate",
            "message": 'pods "web-x" is forbidden: no',
        }
    ]
    too_many = actions(replicaset(0), pod("a"), last_error="no")
    assert status(too_many)["conditions"][0]["reason"] == "FailedDelete"


def test_replica_failure_keeps_its_first_message_until_cleared() -> None:
    failure = {"type": "ReplicaFailure", "status": "True", "reason": "FailedCreate", "message": "a"}
    rs = msgspec.convert({"conditions": [failure]}, ReplicaSetStatus)
    failing = msgspec.structs.replace(replicaset(3), status=rs)
    assert status(actions(failing, last_error="b"))["conditions"] == [failure]
    assert "conditions" not in status(actions(failing))
    satisfied = msgspec.structs.replace(replicaset(1), status=rs)
    assert "conditions" not in status(actions(satisfied, pod("a"), last_error="b"))


def test_replicationcontroller_is_reconciled_like_a_replicaset() -> None:
    tree = msgspec.to_builtins(replicaset(2), builtin_types=(datetime,))
    tree |= {"apiVersion": "v1", "kind": "ReplicationController"}
    tree["spec"]["selector"] = {"app": "web"}
    rc = msgspec.convert(tree, ReplicationController)
    unrelated = pod("stranger", metadata={"labels": {"app": "other"}, "ownerReferences": []})
    orphan = pod("orphan", metadata={"ownerReferences": []}, node="n", ready_s=3)
    result = list(reconcile(Observed(rc, (unrelated, orphan), (), NOW)))
    assert result[0] == Adopt(rc, orphan)
    assert status(result) == {
        "replicas": 1,
        "fullyLabeledReplicas": 1,
        "readyReplicas": 1,
        "availableReplicas": 1,
        "observedGeneration": 4,
    }
    (create,) = created(result)
    assert create.tree["metadata"]["ownerReferences"] == [
        {**OWNED[0], "apiVersion": "v1", "kind": rc.kind, "blockOwnerDeletion": True}
    ]


def test_finished_pod_is_neither_adopted_nor_released() -> None:
    orphan = pod("orphan", phase="Failed", metadata={"ownerReferences": []})
    relabelled = pod("relabelled", phase="Failed", metadata={"labels": {}})
    assert [act.subresource for act in actions(replicaset(0), orphan, relabelled)] == ["status"]
