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
    places: Sequence[Node],
    *pods: Pod,
    revisions: Sequence[ControllerRevision] = (revision(),),
    occupant: ControllerRevision | None = None,
    replaceable: dict[str, datetime] | None = None,
) -> list[Any]:
    seen = daemonset.Observed(
        owner, tuple(places), pods, tuple(revisions), occupant, replaceable or {}, NOW
    )
    return list(daemonset.reconcile(seen))


def changes(found: list[Any]) -> tuple[list[str], list[str]]:
    """Return the deleted pods, and the nodes on which a pod is created."""
    batched = [act for batch in found if isinstance(batch, Batch) for act in batch.actions]
    gone = [act.obj.metadata.name for act in batched if isinstance(act, Delete)]
    made = [msgspec.convert(act.tree, Pod) for act in batched if isinstance(act, Create)]
    return gone, [daemonset.target_node(each) or "" for each in made]


def status(found: list[Any]) -> dict[str, Any]:
    (patch,) = [act for act in found if isinstance(act, Patch) and act.subresource == "status"]
    counts: dict[str, Any] = patch.tree["status"]
    return counts


def test_a_new_daemonset_keeps_its_template_and_fills_the_nodes() -> None:
    found = actions(agent(), nodes(2), revisions=())
    assert found[0] == history.create_revision(agent(), 1)
    assert changes(found) == ([], ["n0", "n1"])


def test_every_count_is_reported() -> None:
    places = (*nodes(4), *(nodes(5, key="full", effect="NoSchedule")[4:]))
    found = actions(
        agent("v2", minReadySeconds=30, updateStrategy={"type": "OnDelete"}),
        places,
        pod("a", "n0", "v2"),
        pod("b", "n1", "v1", ready_s=10),
        pod("c", "n2", "v1", ready_s=None),
        pod("d", "n4"),
        revisions=[revision(), revision("v2", 2)],
    )
    assert status(found) == {
        "desiredNumberScheduled": 4,
        "currentNumberScheduled": 3,
        "numberMisscheduled": 1,
        "numberReady": 2,
        "updatedNumberScheduled": 1,
        "numberAvailable": 1,
        "numberUnavailable": 3,
        "observedGeneration": 2,
    }
    assert RecheckAt(NOW + timedelta(seconds=20)) in found
    assert changes(found) == ([], ["n3"])


def test_a_node_that_excludes_the_pod_loses_it() -> None:
    ill = nodes(1, key="ill", effect="NoExecute")
    assert changes(actions(agent(), ill, pod("a", "n0"))) == (["a"], [])
    full = nodes(1, key="full", effect="NoSchedule")
    assert changes(actions(agent(), full, pod("a", "n0"))) == ([], [])


def test_of_two_pods_on_a_node_the_younger_goes() -> None:
    old = pod("old", "n0", creationTimestamp="2026-01-01T10:00:00Z")
    young = pod("a-young", "n0", creationTimestamp="2026-01-01T11:00:00Z")
    assert changes(actions(agent(), nodes(1), young, old)) == (["a-young"], [])


def test_what_waits_for_a_node_that_is_gone_goes_too() -> None:
    waiting = msgspec.convert(
        daemonset.PodFactory(agent(), history.hash_of(agent())).pod("gone"), Pod
    )
    bound = pod("bound", "gone")  # PodGC deletes this one
    assert changes(actions(agent(), (), waiting, bound)) == ([waiting.metadata.name], [])


@pytest.mark.parametrize(
    ("phase", "reason"), [("Failed", "FailedDaemonPod"), ("Succeeded", "SucceededDaemonPod")]
)
def test_a_pod_that_has_ended_goes_before_the_next_one_comes(phase: str, reason: str) -> None:
    ended = pod("a", "n0", phase=phase, ready_s=None)
    found = actions(agent(), nodes(1), ended)
    assert changes(found) == (["a"], [])
    assert [act.reason for act in found if isinstance(act, RecordEvent)] == [reason]


def test_a_failed_pod_waits_for_its_turn() -> None:
    later = NOW + timedelta(seconds=4)
    for strategy in (ROLLING, SURGE):
        found = actions(
            agent(updateStrategy=strategy),
            nodes(1),
            pod("a", "n0", phase="Failed", ready_s=None),
            replaceable={"a": later},
        )
        assert changes(found) == ([], [])
        assert RecheckAt(later) in found


def test_pods_that_fail_again_are_replaced_more_slowly() -> None:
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
    ("bounds", "gone"),
    [
        ({"maxUnavailable": 1}, ["broken"]),
        ({"maxUnavailable": 2}, ["broken", "a"]),
        ({"maxUnavailable": "75%"}, ["broken", "a", "b"]),
        ({"maxUnavailable": 0, "maxSurge": 0}, ["broken"]),
    ],
)
def test_old_pods_make_room_the_broken_ones_first(bounds: Any, gone: list[str]) -> None:
    owner = agent("v2", updateStrategy={"type": "RollingUpdate", "rollingUpdate": bounds})
    old = [pod("a", "n0"), pod("b", "n1"), pod("broken", "n2", ready_s=None), pod("c", "n3")]
    kept = [revision(), revision("v2", 2)]
    assert changes(actions(owner, nodes(4), *old, revisions=kept)) == (gone, [])


def test_with_surge_the_successor_comes_first() -> None:
    owner = agent("v2", updateStrategy=SURGE)
    kept = [revision(), revision("v2", 2)]
    first, second = pod("a", "n0"), pod("b", "n1")
    assert changes(actions(owner, nodes(2), first, second, revisions=kept)) == ([], ["n0"])
    coming = pod("c", "n0", "v2", ready_s=None)
    found = actions(owner, nodes(2), first, second, coming, revisions=kept)
    assert changes(found) == ([], [])
    come = pod("c", "n0", "v2")
    assert changes(actions(owner, nodes(2), first, second, come, revisions=kept)) == (["a"], [])


def test_a_successor_is_awaited_until_it_is_available() -> None:
    owner = agent("v2", updateStrategy=SURGE, minReadySeconds=30)
    kept = [revision(), revision("v2", 2)]
    coming = pod("b", "n0", "v2", ready_s=10)
    found = actions(owner, nodes(1), pod("a", "n0"), coming, revisions=kept)
    assert changes(found) == ([], [])
    assert RecheckAt(NOW + timedelta(seconds=20)) in found


def test_on_delete_nothing_is_replaced_unasked() -> None:
    owner = agent("v2", updateStrategy={"type": "OnDelete"})
    kept = [revision(), revision("v2", 2)]
    assert changes(actions(owner, nodes(1), pod("a", "n0"), revisions=kept)) == ([], [])


def test_a_template_that_comes_back_is_the_newest_revision_again() -> None:
    kept = [revision("v1", 1), revision("v2", 2)]
    found = actions(agent(), nodes(0), revisions=kept)
    assert found[0] == Patch(kept[0], {"revision": 3})


def test_a_name_that_is_taken_counts_as_a_collision() -> None:
    found = actions(agent(), nodes(2), revisions=(), occupant=revision("v9"))
    assert found == [Patch(agent(), {"status": {"collisionCount": 1}}, subresource="status")]


def test_of_two_revisions_of_one_template_the_newer_takes_the_pods() -> None:
    twin = revision("v1", 2)
    renamed = {**twin.metadata.labels, history.POD_HASH: "other"}
    metadata = msgspec.structs.replace(twin.metadata, name="agent-other", labels=renamed)
    twin = msgspec.structs.replace(twin, metadata=metadata)
    mine = pod("a", "n0")
    found = actions(agent(), nodes(1), mine, revisions=[revision(), twin])
    labels = {"metadata": {"labels": {history.POD_HASH: "other"}}}
    assert found[:2] == [Patch(mine, labels, is_versioned=False), Delete(revision())]


def test_history_is_limited_but_keeps_what_has_pods() -> None:
    kept = [revision(f"v{number}", number) for number in range(1, 6)]
    owner = agent("v5", revisionHistoryLimit=2, updateStrategy={"type": "OnDelete"})
    found = actions(owner, nodes(1), pod("a", "n0", "v1"), revisions=kept)
    assert [act.obj for act in found if isinstance(act, Delete)] == kept[1:3]


def test_a_daemonset_that_goes_or_selects_everything_does_nothing() -> None:
    (told,) = actions(agent(selector={}), nodes(2))
    assert told.reason == "SelectingAll"
    metadata = msgspec.structs.replace(agent().metadata, deletion_timestamp=NOW)
    assert actions(msgspec.structs.replace(agent(), metadata=metadata), nodes(2)) == []
