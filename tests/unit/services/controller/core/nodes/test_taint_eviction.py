"""Taint eviction: which pods are evicted from a node with NoExecute taints, and when."""

from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec

from pybernetes.api.core_v1 import Node, NodeStatus, Pod
from pybernetes.api.meta_v1 import OwnerReference
from pybernetes.services.controller.core.actions import Delete, Patch, RecheckAt, RecordEvent
from pybernetes.services.controller.core.nodes.taint_eviction import Observed, deadlines, reconcile

NOW = datetime(2026, 1, 1, 12, tzinfo=UTC)


def ago(seconds: float) -> str:
    return (NOW - timedelta(seconds=seconds)).isoformat()


def node(*keys: str, added_s: float | None = None) -> Node:
    """A node with NoExecute taints whose timeAdded is `added_s` seconds ago."""
    taint: dict[str, Any] = {"effect": "NoExecute"}
    if added_s is not None:
        taint["timeAdded"] = ago(added_s)
    taints = [taint | {"key": key} for key in keys]
    return msgspec.convert({"metadata": {"name": "n"}, "spec": {"taints": taints}}, Node)


def pod(name: str, bound_s: float = 1_000, **tolerated: int | None) -> Pod:
    """A pod that tolerates each taint key for that many seconds, or forever if None."""
    tolerations = [
        {"key": key, "operator": "Exists", "tolerationSeconds": seconds}
        for key, seconds in tolerated.items()
    ]
    bound = {"type": "PodScheduled", "status": "True", "lastTransitionTime": ago(bound_s)}
    tree = {
        "metadata": {"name": name, "namespace": "ns", "uid": name, "generation": 1},
        "spec": {"nodeName": "n", "tolerations": tolerations},
        "status": {"phase": "Running", "conditions": [bound]},
    }
    return msgspec.convert(tree, Pod)


def actions(subject: Node, *pods: Pod, observed_s: float = 0, pending: str = "") -> list[Any]:
    """`observed_s` is how long ago the taints were first observed."""
    since = {(taint.key, ""): NOW - timedelta(seconds=observed_s) for taint in subject.spec.taints}
    result = reconcile(Observed(subject, pods, since, frozenset(pending.split()), NOW))
    return [each for action in result for each in getattr(action, "actions", [action])]


def test_pod_without_a_toleration_is_evicted_with_disruption_target() -> None:
    tolerant = pod("stays", ill=None)
    evicted = pod("goes", other=None)
    event, patch, deleted = actions(node("ill"), tolerant, evicted)
    assert event == RecordEvent(
        evicted, "Normal", "TaintManagerEviction", "Marking for deletion Pod ns/goes"
    )
    assert isinstance(patch, Patch)
    assert patch.tree["status"]["conditions"][-1] == {
        "type": "DisruptionTarget",
        "observedGeneration": 1,
        "status": "True",
        "lastTransitionTime": "2026-01-01T12:00:00Z",
        "reason": "DeletionByTaintManager",
        "message": "Taint manager: deleting due to NoExecute taint",
    }
    assert deleted == Delete(evicted)


def test_existing_disruption_target_condition_is_not_rewritten() -> None:
    evicted = pod("goes")
    patch = actions(node("ill"), evicted)[1]
    marked = msgspec.convert({**msgspec.to_builtins(evicted), **patch.tree}, Pod)
    marked = msgspec.structs.replace(evicted, status=marked.status)
    assert [type(act) for act in actions(node("ill"), marked)] == [RecordEvent, Delete]


def test_toleration_seconds_count_from_when_the_taint_was_added() -> None:
    short = pod("short", ill=10)
    for subject, observed_s in ((node("ill", added_s=4), 0), (node("ill"), 4)):
        assert actions(subject, short, observed_s=observed_s) == [
            RecheckAt(NOW + timedelta(seconds=6))
        ]
    for subject, observed_s in ((node("ill", added_s=10), 0), (node("ill"), 10)):
        assert actions(subject, short, observed_s=observed_s)[-1] == Delete(short)


def test_toleration_counts_from_binding_if_the_taint_is_older() -> None:
    late = pod("late", bound_s=3, ill=10)
    assert actions(node("ill", added_s=99), late) == [RecheckAt(NOW + timedelta(seconds=7))]


def test_earliest_expiring_toleration_wins_among_several_taints() -> None:
    both = pod("both", ill=30, full=20)
    result = actions(node("ill", "full", added_s=5), both)
    assert result == [RecheckAt(NOW + timedelta(seconds=15))]
    assert actions(node("ill", "new"), both)[-1] == Delete(both)


def test_first_matching_toleration_wins() -> None:
    tolerations = [{"operator": "Exists"}, {"key": "ill", "operator": "Exists"}]
    tolerations[1]["tolerationSeconds"] = 0  # type: ignore[assignment]
    spec = {"nodeName": "n", "tolerations": tolerations}
    tolerant = msgspec.convert({"metadata": {"name": "p", "uid": "p"}, "spec": spec}, Pod)
    assert actions(node("ill"), tolerant) == []


def test_removing_the_taint_cancels_the_pending_eviction() -> None:
    tolerant = pod("kept", ill=10)
    text = "Cancelling deletion of Pod ns/kept"
    event = RecordEvent(tolerant, "Normal", "TaintManagerEviction", text)
    assert actions(node(), tolerant, pending="kept gone") == [event]
    assert actions(node(), tolerant) == []


UNREACHABLE = "node.kubernetes.io/unreachable"


def test_stale_taint_on_a_recovered_node_evicts_no_pods() -> None:
    status = msgspec.convert({"conditions": [{"type": "Ready", "status": "True"}]}, NodeStatus)
    recovered = msgspec.structs.replace(node(UNREACHABLE, added_s=999), status=status)
    assert actions(recovered, pod("stays", **{UNREACHABLE: 5})) == []


def test_evictions_from_unreachable_nodes_wait_after_a_control_plane_outage() -> None:
    later = NOW + timedelta(seconds=8)
    due = pod("due", **{UNREACHABLE: 5})
    observed = Observed(
        node(UNREACHABLE, added_s=999), (due,), {}, frozenset(), NOW, not_before=later
    )
    assert list(reconcile(observed)) == [RecheckAt(later)]


def test_a_pod_without_controller_or_toleration_gets_the_longer_default() -> None:
    standalone = pod("bare")
    owner = OwnerReference(name="web", controller=True)
    metadata = msgspec.structs.replace(standalone.metadata, uid="owned", owner_references=(owner,))
    both = (standalone, msgspec.structs.replace(standalone, metadata=metadata))
    observed = Observed(node(UNREACHABLE, added_s=0), both, {}, frozenset(), NOW, 300, 5)
    delays_s = {uid: (end - NOW).seconds for uid, end in deadlines(observed).items()}
    assert delays_s == {"bare": 300, "owned": 5}


def test_terminating_pod_gets_disruption_target_once_and_no_second_deletion() -> None:
    stuck = pod("stuck")
    meta = msgspec.structs.replace(stuck.metadata, deletion_timestamp=NOW)
    stuck = msgspec.structs.replace(stuck, metadata=meta)
    (patch,) = actions(node("ill"), stuck)
    status = msgspec.convert(patch.tree["status"], type(stuck.status))
    assert status.conditions[-1].reason == "DeletionByTaintManager"
    assert actions(node("ill"), msgspec.structs.replace(stuck, status=status)) == []
