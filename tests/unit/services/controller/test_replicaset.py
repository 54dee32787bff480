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


def actions(rs: ReplicaSet, *pods: Pod, refusal: str = "") -> list[Any]:
    return list(reconcile(Observed(rs, pods, (), NOW, refusal)))


def created(found: list[Any]) -> list[Create]:
    return [
        act
        for batch in found
        if isinstance(batch, Batch)
        for act in batch.actions
        if isinstance(act, Create)
    ]


def deleted(found: list[Any]) -> list[str]:
    return [
        act.obj.metadata.name
        for batch in found
        if isinstance(batch, Batch)
        for act in batch.actions
        if isinstance(act, Delete)
    ]


def status(found: list[Any]) -> dict[str, Any]:
    (patch,) = [act for act in found if isinstance(act, Patch) and act.subresource == "status"]
    return {key: value for key, value in patch.tree["status"].items() if value is not None}


def test_missing_pods_are_created_from_the_template() -> None:
    create, twin = created(actions(replicaset(3), pod("a")))
    assert create == twin
    assert create.tree["metadata"] == {
        "generateName": "web-",
        "namespace": "ns",
        "labels": {"app": "web"},
        "ownerReferences": [{**OWNED[0], "blockOwnerDeletion": True}],
    }
    assert create.tree["spec"] == {"containers": [{"name": "c"}]}


def test_one_pass_creates_no_more_than_the_burst() -> None:
    assert len(created(actions(replicaset(2_000)))) == BURST_REPLICAS


def test_the_cheapest_pods_go_first() -> None:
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
    everyone = (settled, fresh, unready, unplaced, cheap)
    order = [deleted(actions(replicaset(count), *everyone))[-1] for count in (4, 3, 2, 1, 0)]
    assert order == ["unplaced", "unready", "cheap", "fresh", "settled"]


def test_of_equal_pods_those_that_stand_together_go_first() -> None:
    alone = pod("alone", ready_s=10, node="n1")
    together = [pod(f"twin-{i}", ready_s=10, node="n2") for i in range(2)]
    assert deleted(actions(replicaset(2), alone, *together))[0].startswith("twin")


def test_pods_that_go_or_have_ended_do_not_count() -> None:
    going = pod("going", node="n", metadata={"deletionTimestamp": NOW.isoformat()})
    ended = pod("ended", phase="Failed")
    found = actions(replicaset(1), going, ended)
    assert len(created(found)) == 1
    assert "readyReplicas" not in status(found)


def test_orphans_are_adopted_and_strangers_released() -> None:
    orphan = pod("orphan", metadata={"ownerReferences": []})
    relabelled = pod("relabelled", metadata={"labels": {"app": "debug"}})
    found = actions(replicaset(1), orphan, relabelled)
    assert [type(act) for act in found] == [Adopt, Patch, Patch]
    assert found[1].tree == {"metadata": {"ownerReferences": None}}


def test_a_replicaset_that_goes_neither_creates_nor_adopts() -> None:
    going = replicaset(3, deletionTimestamp=NOW.isoformat())
    orphan = pod("orphan", metadata={"ownerReferences": []})
    assert [type(act) for act in actions(going, orphan)] == [Patch]


def test_availability_waits_for_min_ready_seconds() -> None:
    found = actions(
        replicaset(2, min_ready_s=30),
        pod("a", ready_s=40, node="n"),
        pod("b", ready_s=10, node="n"),
        pod("going", node="n", metadata={"deletionTimestamp": NOW.isoformat()}),
    )
    assert status(found) == {
        "replicas": 2,
        "fullyLabeledReplicas": 2,
        "readyReplicas": 2,
        "availableReplicas": 1,
        "terminatingReplicas": 1,
        "observedGeneration": 4,
    }
    assert found[-1] == RecheckAt(NOW + timedelta(seconds=20))


def test_when_all_is_well_nothing_happens() -> None:
    rs = replicaset(1)
    seen = pod("a", ready_s=10, node="n")
    after = msgspec.structs.replace(
        rs, status=msgspec.convert(status(actions(rs, seen)), type(rs.status))
    )
    assert actions(after, seen) == []


def test_a_refusal_is_reported_before_the_next_attempt() -> None:
    found = actions(replicaset(3), pod("a"), refusal='pods "web-x" is forbidden: no')
    assert [type(act) for act in found] == [Patch, Batch]
    assert status(found)["conditions"] == [
        {
            "type": "ReplicaFailure",
            "status": "True",
            "lastTransitionTime": "2026-01-01T12:00:00Z",
            "reason": "FailedCreate",
            "message": 'pods "web-x" is forbidden: no',
        }
    ]
    too_many = actions(replicaset(0), pod("a"), refusal="no")
    assert status(too_many)["conditions"][0]["reason"] == "FailedDelete"


def test_a_failure_is_said_once_and_taken_back_when_it_is_over() -> None:
    told = {"type": "ReplicaFailure", "status": "True", "reason": "FailedCreate", "message": "a"}
    rs = msgspec.convert({"conditions": [told]}, ReplicaSetStatus)
    failing = msgspec.structs.replace(replicaset(3), status=rs)
    assert status(actions(failing, refusal="b"))["conditions"] == [told]
    assert "conditions" not in status(actions(failing))
    content = msgspec.structs.replace(replicaset(1), status=rs)
    assert "conditions" not in status(actions(content, pod("a"), refusal="b"))


def test_a_replicationcontroller_does_the_same() -> None:
    tree = msgspec.to_builtins(replicaset(2), builtin_types=(datetime,))
    tree |= {"apiVersion": "v1", "kind": "ReplicationController"}
    tree["spec"]["selector"] = {"app": "web"}
    rc = msgspec.convert(tree, ReplicationController)
    stranger = pod("stranger", metadata={"labels": {"app": "other"}, "ownerReferences": []})
    orphan = pod("orphan", metadata={"ownerReferences": []}, node="n", ready_s=3)
    found = list(reconcile(Observed(rc, (stranger, orphan), (), NOW)))
    assert found[0] == Adopt(rc, orphan)
    assert status(found) == {
        "replicas": 1,
        "fullyLabeledReplicas": 1,
        "readyReplicas": 1,
        "availableReplicas": 1,
        "observedGeneration": 4,
    }
    (create,) = created(found)
    assert create.tree["metadata"]["ownerReferences"] == [
        {**OWNED[0], "apiVersion": "v1", "kind": rc.kind, "blockOwnerDeletion": True}
    ]
