"""The garbage collector: background, foreground and orphan deletion, and the owner graph."""

from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from pybernetes.api.core_v1 import ConfigMap, Node
from pybernetes.services.controller.core.actions import Delete, Patch
from pybernetes.services.controller.core.garbage import owners as owners_module
from pybernetes.services.controller.core.garbage.garbage import Observed, Owner, reconcile
from pybernetes.services.controller.core.garbage.graph import Graph
from pybernetes.services.controller.core.garbage.owners import Owners, can_own

DELETED_AT = "2026-01-01T00:00:00Z"


def config_map(
    uid: str, *owners: str, terminating: bool = False, finalizers: tuple[str, ...] = ()
) -> ConfigMap:
    refs = [
        {"apiVersion": "v1", "kind": "ConfigMap", "name": o, "uid": o, "blockOwnerDeletion": True}
        for o in owners
    ]
    meta: dict[str, Any] = {"name": uid, "uid": uid, "ownerReferences": refs, "namespace": "ns"}
    meta["finalizers"] = list(finalizers)
    if terminating:
        meta["deletionTimestamp"] = DELETED_AT
    return msgspec.convert({"metadata": meta}, ConfigMap)


def actions(item: ConfigMap, *owners: Owner, dependents: tuple[ConfigMap, ...] = ()) -> list[Any]:
    return list(reconcile(Observed(item, owners, dependents)))


def test_object_whose_owners_are_all_absent_is_deleted() -> None:
    item = config_map("a", "gone")
    assert actions(item, Owner.ABSENT) == [Delete(item, "Background", is_versioned=True)]


def test_absent_owner_reference_is_removed_if_another_owner_exists() -> None:
    (patch,) = actions(config_map("a", "gone", "here"), Owner.ABSENT, Owner.SOLID)
    assert [ref["uid"] for ref in patch.tree["metadata"]["ownerReferences"]] == ["here"]
    assert actions(config_map("a", "here"), Owner.SOLID) == []


@pytest.mark.parametrize("other", list(Owner))
def test_object_with_an_owner_that_cannot_be_looked_up_is_left_alone(other: Owner) -> None:
    assert actions(config_map("a", "strange", "other"), Owner.UNKNOWN, other) == []


def test_foreground_deletion_waits_for_blocking_dependents() -> None:
    owner = config_map("o", terminating=True, finalizers=("foregroundDeletion", "x"))
    assert actions(owner, dependents=(config_map("d", "o"),)) == []
    (patch,) = actions(owner)
    assert patch.tree == {"metadata": {"finalizers": ["x"]}}


def test_foreground_deletion_reaches_the_dependents_of_dependents() -> None:
    middle = config_map("m", "o")
    assert actions(middle, Owner.WAITING, dependents=(config_map("d", "m"),)) == [
        Delete(middle, "Foreground", is_versioned=True)
    ]
    leaf = config_map("d", "m")
    assert actions(leaf, Owner.WAITING) == [Delete(leaf, "Background", is_versioned=True)]


def test_orphan_finalizer_is_removed_after_orphaning_dependents() -> None:
    owner = config_map("o", terminating=True, finalizers=("orphan",))
    result = actions(owner, dependents=(config_map("d", "o", "other"),))
    assert [type(act) for act in result] == [Patch, Patch]
    assert [r["uid"] for r in result[0].tree["metadata"]["ownerReferences"]] == ["other"]
    assert result[1].tree == {"metadata": {"finalizers": None}}


def test_deletion_enqueues_dependents_and_waiting_owners() -> None:
    graph = Graph()
    top = config_map("t")
    middle = config_map("m", "t")
    leaf = config_map("l", "m")
    assert graph.change(None, leaf) == ["l"]
    assert graph.change(None, top) == []
    assert graph.change(None, middle) == ["m"]
    waiting = config_map("t", terminating=True, finalizers=("foregroundDeletion",))
    assert graph.change(top, waiting) == ["t", "m"]
    assert graph.change(middle, None) == ["l", "t"]
    assert graph.dependents("m") == (leaf,)
    assert graph.change(leaf, None) == []
    assert graph.uids() == ("t",)


def test_data_change_enqueues_nothing() -> None:
    graph = Graph()
    graph.change(None, config_map("a", "o"))
    changed = msgspec.structs.replace(config_map("a", "o"), data={"k": "v"})
    assert graph.change(config_map("a", "o"), changed) == []


def test_ownership_cycle_is_unblocked_before_its_foreground_deletion() -> None:
    item = config_map("m", "o")
    owner = config_map("o", "m", terminating=True, finalizers=("foregroundDeletion",))
    patch, delete = actions(item, Owner.WAITING, dependents=(owner,))
    assert patch.is_versioned
    assert [r["blockOwnerDeletion"] for r in patch.tree["metadata"]["ownerReferences"]] == [False]
    assert delete == Delete(item, "Foreground")


@pytest.mark.parametrize("mistake", ["namespace", "kind", "name"])
def test_wrong_reference_with_a_live_uid_says_nothing_about_the_owner(mistake: str) -> None:
    graph = Graph()
    child = config_map("child", "owner")
    graph.change(None, config_map("owner"))
    owners = Owners(graph)
    item = child
    (ref,) = child.metadata.owner_references
    if mistake == "namespace":
        item = replace(child, metadata=replace(child.metadata, namespace="other"))
        wrong = ref
    else:
        wrong = replace(ref, **{mistake: "other"})
    assert owners.known(item, wrong) is None
    assert owners.record(item, wrong, None) is Owner.ABSENT
    assert owners.known(item, wrong) is Owner.ABSENT
    assert owners.known(child, ref) is Owner.SOLID


def test_only_the_latest_absent_owners_are_remembered(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(owners_module, "ABSENT_MAX", 1)
    owners = Owners(Graph())
    item = config_map("child", "uncached", "recreated", "gone")
    refs = item.metadata.owner_references
    found = map(owners.record, [item] * 3, refs, ["uncached", "new uid", None])
    assert list(found) == [Owner.SOLID, Owner.ABSENT, Owner.ABSENT]
    assert [owners.known(item, ref) for ref in refs] == [None, None, Owner.ABSENT]


def test_cluster_scoped_object_has_no_namespaced_owner() -> None:
    assert not can_own(ConfigMap.resource, Node())
    assert can_own(Node.resource, Node())
    assert can_own(ConfigMap.resource, config_map("a"))
