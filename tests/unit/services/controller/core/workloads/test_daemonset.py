"""The DaemonSet reconciler: pods per node, rolling updates, revisions and status."""

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest

from pybernetes.api.apps_v1 import ControllerRevision, DaemonSet
from pybernetes.api.core_v1 import Node, Pod
from pybernetes.services.controller.core.actions import (
    Batch,
    Create,
    Delete,
    Patch,
    RecheckAt,
    RecordEvent,
)
from pybernetes.services.controller.core.workloads import daemonset, history
from pybernetes.services.controller.core.workloads.daemonset_failures import Failures

NOW = datetime(2026, 1, 1, 12, tzinfo=UTC)
ROLLING = {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 1, "maxSurge": 0}}
SURGE = {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 0, "maxSurge": 1}}


def agent(image: str = "v1", **spec: Any) -> DaemonSet:
    template = {
        "metadata": {"labels": {"app": "agent"}},
        "spec": {"containers": [{"name": "c", "image": image}]},
    }
    tree = {
        "metadata": {"name": "agent", "namespace": "ns", "uid": "ds", "generation": 2},
        "spec": {
            "selector": {"matchLabels": {"app": "agent"}},
            "updateStrategy": ROLLING,
            "template": template,
            **spec,
        },
    }
    return msgspec.convert(tree, DaemonSet)


def revision(image: str = "v1", number: int = 1) -> ControllerRevision:
    tree = history.create_revision(agent(image), number).tree
    return msgspec.convert(tree, ControllerRevision)


def nodes(count: int, **taint: str) -> tuple[Node, ...]:
    taints = [taint] if taint else []
    return tuple(
        msgspec.convert({"metadata": {"name": f"n{i}"}, "spec": {"taints": taints}}, Node)
        for i in range(count)
    )


def pod(
    name: str,
    node: str,
    image: str = "v1",
    *,
    ready_s: int | None = 60,
    phase: str = "Running",
    **meta: Any,
) -> Pod:
    """A pod of `agent` that has been ready for `ready_s` seconds."""
    owner = {"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "agent", "uid": "ds"}
    labels = {"app": "agent", history.POD_HASH: history.hash_of(agent(image))}
    conditions = []
    if ready_s is not None:
        since = (NOW - timedelta(seconds=ready_s)).isoformat()
        conditions = [{"type": "Ready", "status": "True", "lastTransitionTime": since}]
    tree = {
        "metadata": {
            "name": name,
            "namespace": "ns",
            "uid": name,
            "labels": labels,
            "ownerReferences": [{**owner, "controller": True}],
            **meta,
        },
        "spec": {"nodeName": node},
        "status": {"phase": phase, "conditions": conditions},
    }
    return msgspec.convert(tree, Pod)


def actions(
    owner: DaemonSet,
    cluster_nodes: Sequence[Node],
    *pods: Pod,
    revisions: Sequence[ControllerRevision] = (revision(),),
    colliding_revision: ControllerRevision | None = None,
    replaceable: dict[str, datetime] | None = None,
) -> list[Any]:
    observed = daemonset.Observed(
        owner,
        tuple(cluster_nodes),
        pods,
        tuple(revisions),
        colliding_revision,
        replaceable or {},
        NOW,
    )
    return list(daemonset.reconcile(observed))


def changes(result: list[Any]) -> tuple[list[str], list[str]]:
    """Return the deleted pods, and the nodes on which a pod is created."""
    batched = [act for batch in result if isinstance(batch, Batch) for act in batch.actions]
    deleted = [act.obj.metadata.name for act in batched if isinstance(act, Delete)]
    created = [msgspec.convert(act.tree, Pod) for act in batched if isinstance(act, Create)]
    return deleted, [daemonset.target_node(each) or "" for each in created]


def status(result: list[Any]) -> dict[str, Any]:
    (patch,) = [act for act in result if isinstance(act, Patch) and act.subresource == "status"]
    counts: dict[str, Any] = patch.tree["status"]
    return counts


def test_new_daemonset_creates_a_revision_and_a_pod_per_node() -> None:
    result = actions(agent(), nodes(2), revisions=())
    assert result[0] == history.create_revision(agent(), 1)
    assert changes(result) == ([], ["n0", "n1"])


def test_status_reports_all_counts() -> None:
    cluster_nodes = (*nodes(4), *(nodes(5, key="full", effect="NoSchedule")[4:]))
    result = actions(
        agent("v2", minReadySeconds=30, updateStrategy={"type": "OnDelete"}),
        cluster_nodes,
        pod("a", "n0", "v2"),
        pod("b", "n1", "v1", ready_s=10),
        pod("c", "n2", "v1", ready_s=None),
        pod("d", "n4"),
        revisions=[revision(), revision("v2", 2)],
    )
    assert status(result) == {
        "desiredNumberScheduled": 4,
        "currentNumberScheduled": 3,
        "numberMisscheduled": 1,
        "numberReady": 2,
        "updatedNumberScheduled": 1,
        "numberAvailable": 1,
        "numberUnavailable": 3,
        "observedGeneration": 2,
    }
    assert RecheckAt(NOW + timedelta(seconds=20)) in result
    assert changes(result) == ([], ["n3"])


def test_noexecute_taint_deletes_the_pod_but_noschedule_does_not() -> None:
    no_execute = nodes(1, key="ill", effect="NoExecute")
    assert changes(actions(agent(), no_execute, pod("a", "n0"))) == (["a"], [])
    no_schedule = nodes(1, key="full", effect="NoSchedule")
    assert changes(actions(agent(), no_schedule, pod("a", "n0"))) == ([], [])


def test_newer_duplicate_pod_on_a_node_is_deleted() -> None:
    old = pod("old", "n0", creationTimestamp="2026-01-01T10:00:00Z")
    young = pod("a-young", "n0", creationTimestamp="2026-01-01T11:00:00Z")
    assert changes(actions(agent(), nodes(1), young, old)) == (["a-young"], [])


def test_unscheduled_pod_for_a_deleted_node_is_deleted() -> None:
    waiting = msgspec.convert(
        daemonset.PodFactory(agent(), history.hash_of(agent())).pod("gone"), Pod
    )
    bound = pod("bound", "gone")  # PodGC deletes this one
    assert changes(actions(agent(), (), waiting, bound)) == ([waiting.metadata.name], [])


@pytest.mark.parametrize(
    ("phase", "reason"), [("Failed", "FailedDaemonPod"), ("Succeeded", "SucceededDaemonPod")]
)
def test_terminal_pod_is_deleted_before_it_is_replaced(phase: str, reason: str) -> None:
    terminal = pod("a", "n0", phase=phase, ready_s=None)
    result = actions(agent(), nodes(1), terminal)
    assert changes(result) == (["a"], [])
    assert [act.reason for act in result if isinstance(act, RecordEvent)] == [reason]


def test_failed_pod_is_not_replaced_during_its_backoff() -> None:
    later = NOW + timedelta(seconds=4)
    for strategy in (ROLLING, SURGE):
        result = actions(
            agent(updateStrategy=strategy),
            nodes(1),
            pod("a", "n0", phase="Failed", ready_s=None),
            replaceable={"a": later},
        )
        assert changes(result) == ([], [])
        assert RecheckAt(later) in result


def test_failed_pod_backoff_doubles_per_node() -> None:
    failures = Failures()
    waits = []
    now = NOW
    for number in range(12):
        failed = pod(f"p{number}", "n0", phase="Failed")
        due = failures.due(agent(), [failed], now)[failed.metadata.uid]
        assert failures.due(agent(), [failed], now) == {failed.metadata.uid: due}
        waits.append((due - now).total_seconds())
        now = due
    assert waits == [0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 900]
    elsewhere = pod("other", "n1", phase="Failed")
    assert failures.due(agent(), [elsewhere], now) == {"other": now}
    changed = msgspec.structs.replace(agent().metadata, generation=3)
    renewed = msgspec.structs.replace(agent(), metadata=changed)
    again = pod("again", "n0", phase="Failed")
    assert failures.due(renewed, [again], now) == {"again": now}


@pytest.mark.parametrize(
    ("bounds", "deleted"),
    [
        ({"maxUnavailable": 1}, ["broken"]),
        ({"maxUnavailable": 2}, ["broken", "a"]),
        ({"maxUnavailable": "75%"}, ["broken", "a", "b"]),
        ({"maxUnavailable": 0, "maxSurge": 0}, ["broken"]),
    ],
)
def test_rolling_update_deletes_unavailable_old_pods_first(bounds: Any, deleted: list[str]) -> None:
    owner = agent("v2", updateStrategy={"type": "RollingUpdate", "rollingUpdate": bounds})
    old = [pod("a", "n0"), pod("b", "n1"), pod("broken", "n2", ready_s=None), pod("c", "n3")]
    revisions = [revision(), revision("v2", 2)]
    assert changes(actions(owner, nodes(4), *old, revisions=revisions)) == (deleted, [])


def test_max_surge_creates_the_new_pod_before_deleting_the_old() -> None:
    owner = agent("v2", updateStrategy=SURGE)
    revisions = [revision(), revision("v2", 2)]
    first = pod("a", "n0")
    second = pod("b", "n1")
    assert changes(actions(owner, nodes(2), first, second, revisions=revisions)) == ([], ["n0"])
    starting = pod("c", "n0", "v2", ready_s=None)
    result = actions(owner, nodes(2), first, second, starting, revisions=revisions)
    assert changes(result) == ([], [])
    started = pod("c", "n0", "v2")
    assert changes(actions(owner, nodes(2), first, second, started, revisions=revisions)) == (
        ["a"],
        [],
    )


def test_surge_waits_for_min_ready_seconds_of_the_new_pod() -> None:
    owner = agent("v2", updateStrategy=SURGE, minReadySeconds=30)
    revisions = [revision(), revision("v2", 2)]
    starting = pod("b", "n0", "v2", ready_s=10)
    result = actions(owner, nodes(1), pod("a", "n0"), starting, revisions=revisions)
    assert changes(result) == ([], [])
    assert RecheckAt(NOW + timedelta(seconds=20)) in result


def test_on_delete_strategy_replaces_no_pods() -> None:
    owner = agent("v2", updateStrategy={"type": "OnDelete"})
    revisions = [revision(), revision("v2", 2)]
    assert changes(actions(owner, nodes(1), pod("a", "n0"), revisions=revisions)) == ([], [])


def test_rollback_makes_the_old_revision_the_newest() -> None:
    revisions = [revision("v1", 1), revision("v2", 2)]
    result = actions(agent(), nodes(0), revisions=revisions)
    assert result[0] == Patch(revisions[0], {"revision": 3})


def test_revision_name_collision_increments_collision_count() -> None:
    result = actions(agent(), nodes(2), revisions=(), colliding_revision=revision("v9"))
    assert result == [Patch(agent(), {"status": {"collisionCount": 1}}, subresource="status")]


def test_duplicate_revisions_are_merged_into_the_newer_one() -> None:
    duplicate = revision("v1", 2)
    renamed = {**duplicate.metadata.labels, history.POD_HASH: "other"}
    metadata = msgspec.structs.replace(duplicate.metadata, name="agent-other", labels=renamed)
    duplicate = msgspec.structs.replace(duplicate, metadata=metadata)
    owned = pod("a", "n0")
    result = actions(agent(), nodes(1), owned, revisions=[revision(), duplicate])
    labels = {"metadata": {"labels": {history.POD_HASH: "other"}}}
    assert result[:2] == [Patch(owned, labels, is_versioned=False), Delete(revision())]


def test_history_limit_keeps_revisions_that_have_pods() -> None:
    revisions = [revision(f"v{number}", number) for number in range(1, 6)]
    owner = agent("v5", revisionHistoryLimit=2, updateStrategy={"type": "OnDelete"})
    result = actions(owner, nodes(1), pod("a", "n0", "v1"), revisions=revisions)
    assert [act.obj for act in result if isinstance(act, Delete)] == revisions[1:3]


def test_terminating_or_select_all_daemonset_creates_no_pods() -> None:
    (event,) = actions(agent(selector={}), nodes(2))
    assert event.reason == "SelectingAll"
    metadata = msgspec.structs.replace(agent().metadata, deletion_timestamp=NOW)
    assert actions(msgspec.structs.replace(agent(), metadata=metadata), nodes(2)) == []
