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


def actions(found: Node, *pods: Pod, seen_s: float = 0, awaited: str = "") -> list[Any]:
    """`observed_s` is how long ago the taints were first observed."""
    since = {(taint.key, ""): NOW - timedelta(seconds=seen_s) for taint in found.spec.taints}
    return list(reconcile(Observed(found, pods, since, frozenset(awaited.split()), NOW)))


def test_a_pod_that_does_not_tolerate_a_taint_goes_and_says_why() -> None:
    stays, goes = pod("stays", ill=None), pod("goes", other=None)
    told, explained, deleted = actions(node("ill"), stays, goes)
    assert told == RecordEvent(
        goes, "Normal", "TaintManagerEviction", "Marking for deletion Pod ns/goes"
    )
    assert isinstance(explained, Patch)
    assert explained.tree["status"]["conditions"][-1] == {
        "type": "DisruptionTarget",
        "observedGeneration": 1,
        "status": "True",
        "lastTransitionTime": "2026-01-01T12:00:00Z",
        "reason": "DeletionByTaintManager",
        "message": "Taint manager: deleting due to NoExecute taint",
    }
    assert deleted == Delete(goes)


def test_what_is_explained_already_is_only_deleted() -> None:
    goes = pod("goes")
    patch = actions(node("ill"), goes)[1]
    told = msgspec.convert({**msgspec.to_builtins(goes), **patch.tree}, Pod)
    told = msgspec.structs.replace(goes, status=told.status)
    assert [type(act) for act in actions(node("ill"), told)] == [RecordEvent, Delete]


def test_a_toleration_ends_after_its_seconds_since_the_taint() -> None:
    short = pod("short", ill=10)
    for found, seen_s in ((node("ill", added_s=4), 0), (node("ill"), 4)):
        assert actions(found, short, seen_s=seen_s) == [RecheckAt(NOW + timedelta(seconds=6))]
    for found, seen_s in ((node("ill", added_s=10), 0), (node("ill"), 10)):
        assert actions(found, short, seen_s=seen_s)[-1] == Delete(short)


def test_a_pod_that_came_after_the_taint_has_its_time_too() -> None:
    late = pod("late", bound_s=3, ill=10)
    assert actions(node("ill", added_s=99), late) == [RecheckAt(NOW + timedelta(seconds=7))]


def test_of_several_taints_the_first_to_end_counts() -> None:
    both = pod("both", ill=30, full=20)
    found = actions(node("ill", "full", added_s=5), both)
    assert found == [RecheckAt(NOW + timedelta(seconds=15))]
    assert actions(node("ill", "new"), both)[-1] == Delete(both)


def test_the_first_toleration_that_covers_a_taint_counts() -> None:
    tolerations = [{"operator": "Exists"}, {"key": "ill", "operator": "Exists"}]
    tolerations[1]["tolerationSeconds"] = 0  # type: ignore[assignment]
    spec = {"nodeName": "n", "tolerations": tolerations}
    patient = msgspec.convert({"metadata": {"name": "p", "uid": "p"}, "spec": spec}, Pod)
    assert actions(node("ill"), patient) == []


def test_a_taint_that_is_lifted_in_time_cancels() -> None:
    kept = pod("kept", ill=10)
    text = "Cancelling deletion of Pod ns/kept"
    told = RecordEvent(kept, "Normal", "TaintManagerEviction", text)
    assert actions(node(), kept, awaited="kept gone") == [told]
    assert actions(node(), kept) == []


UNREACHABLE = "node.kubernetes.io/unreachable"


def test_a_taint_left_on_a_node_that_is_ready_again_evicts_nothing() -> None:
    status = msgspec.convert({"conditions": [{"type": "Ready", "status": "True"}]}, NodeStatus)
    recovered = msgspec.structs.replace(node(UNREACHABLE, added_s=999), status=status)
    assert actions(recovered, pod("stays", **{UNREACHABLE: 5})) == []


def test_evictions_from_unreachable_nodes_wait_after_a_control_plane_outage() -> None:
    later, due = NOW + timedelta(seconds=8), pod("due", **{UNREACHABLE: 5})
    seen = Observed(node(UNREACHABLE, added_s=999), (due,), {}, frozenset(), NOW, held_until=later)
    assert list(reconcile(seen)) == [RecheckAt(later)]


def test_a_pod_without_controller_or_toleration_gets_the_longer_default() -> None:
    bare, owner = pod("bare"), OwnerReference(name="web", controller=True)
    metadata = msgspec.structs.replace(bare.metadata, uid="owned", owner_references=(owner,))
    both = (bare, msgspec.structs.replace(bare, metadata=metadata))
    seen = Observed(node(UNREACHABLE, added_s=0), both, {}, frozenset(), NOW, 300, 5)
    ends = {uid: (end - NOW).seconds for uid, end in deadlines(seen).items()}
    assert ends == {"bare": 300, "owned": 5}
