"""Namespace deletion, the default ServiceAccount, the root CA publisher, and PodGC."""

from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import ConfigMap, Namespace, Node, Pod, ServiceAccount
from pybernetes.services.controller.core.actions import (
    Batch,
    Create,
    Delete,
    DeleteContents,
    Finalize,
    Patch,
    RecheckAt,
)
from pybernetes.services.controller.core.certificates import root_ca
from pybernetes.services.controller.core.namespaces import namespace, serviceaccount
from pybernetes.services.controller.core.nodes import pod_gc

NOW = datetime(2026, 1, 1, 12, tzinfo=UTC)


def space(*, going: bool, deleted: datetime = NOW, **status: Any) -> Namespace:
    gone = {"deletionTimestamp": deleted.isoformat()} if going else {}
    tree = {
        "metadata": {"name": "shop", "uid": "ns", "creationTimestamp": NOW.isoformat()} | gone,
        "spec": {"finalizers": ["kubernetes"]},
        "status": status,
    }
    return msgspec.convert(tree, Namespace)


def closing(
    *failures: str,
    deleted: datetime = NOW,
    conditions: Any = (),
    **contents: namespace.RemainingObjects,
) -> list[Any]:
    resources = {"pods": Pod.resource, "configmaps": ConfigMap.resource}
    found = {resources[name]: left for name, left in contents.items()}
    shop = space(going=True, deleted=deleted, phase="Terminating", conditions=conditions)
    return list(namespace.reconcile(namespace.Observed(shop, found, NOW, failures)))


def told(patch: Patch) -> dict[str, str]:
    """Return the messages of the True conditions, by type."""
    conditions = patch.tree["status"]["conditions"]
    return {each["type"]: each["message"] for each in conditions if each["status"] == "True"}


def test_pods_are_deleted_first_and_then_the_rest() -> None:
    here, going = (
        namespace.RemainingObjects(1),
        namespace.RemainingObjects(1, is_terminating=True, grace_s=30),
    )
    both = closing(pods=here, configmaps=here)
    assert both == [DeleteContents((Pod.resource,), "shop"), RecheckAt(NOW)]
    waiting = closing(pods=going, configmaps=here)
    assert not any(isinstance(action, DeleteContents) for action in waiting)
    assert closing(configmaps=here) == [
        DeleteContents((ConfigMap.resource,), "shop"),
        RecheckAt(NOW),
    ]


def test_what_stays_although_deleted_is_told_with_its_finalizers() -> None:
    held = namespace.RemainingObjects(2, ("x", "y", "x"), is_terminating=True, grace_s=30)
    status, recheck = closing(pods=held, configmaps=namespace.RemainingObjects(1))
    assert told(status) == {
        "NamespaceContentRemaining": (
            "Some resources are remaining: pods. has 2 resource instances"
        ),
        "NamespaceFinalizersRemaining": (
            "Some content in the namespace has finalizers remaining: "
            "x in 2 resource instances, y in 1 resource instances"
        ),
    }
    assert recheck == RecheckAt(NOW + timedelta(seconds=16))
    assert [each["type"] for each in status.tree["status"]["conditions"]] == [
        "NamespaceDeletionDiscoveryFailure",
        "NamespaceDeletionGroupVersionParsingFailure",
        "NamespaceDeletionContentFailure",
        "NamespaceContentRemaining",
        "NamespaceFinalizersRemaining",
    ]


def test_pods_that_outstay_their_grace_are_a_failure() -> None:
    slow = namespace.RemainingObjects(1, is_terminating=True, grace_s=30)
    status, _ = closing(pods=slow, deleted=NOW - timedelta(seconds=31))
    assert told(status)["NamespaceDeletionContentFailure"] == (
        "Failed to delete all resource types, 1 remaining: "
        "unexpected items still remain in namespace: shop for gvr: /v1, Resource=pods"
    )


def test_a_failure_is_told_and_holds_up_neither_the_rest_nor_the_next_attempt() -> None:
    status, _, delete, _ = closing("disk full", configmaps=namespace.RemainingObjects(1))
    assert told(status)["NamespaceDeletionContentFailure"] == (
        "Failed to delete all resource types, 1 remaining: disk full"
    )
    assert delete == DeleteContents((ConfigMap.resource,), "shop")
    assert not any(isinstance(action, Finalize) for action in closing("cannot be listed"))


def test_an_extension_server_that_is_away_holds_up_the_end_and_is_told() -> None:
    shop = space(going=True, deleted=NOW, phase="Terminating", conditions=())
    seen = namespace.Observed(shop, {}, NOW, undiscovered=("toys.example.com/v1",))
    status, recheck = namespace.reconcile(seen)
    assert told(status)["NamespaceDeletionDiscoveryFailure"] == (
        "Discovery failed for some groups, 1 failing: unable to retrieve the complete list of "
        "server APIs: toys.example.com/v1: stale GroupVersion discovery: toys.example.com/v1"
    )
    assert recheck == RecheckAt(NOW + timedelta(seconds=1))


def test_conditions_of_others_are_kept_and_ours_keep_their_time() -> None:
    before = {
        "type": "NamespaceContentRemaining",
        "status": "True",
        "lastTransitionTime": (NOW - timedelta(minutes=1)).isoformat(),
    }
    theirs = {"type": "StatusPatch", "status": "True", "reason": "E2E", "message": "theirs"}
    going = namespace.RemainingObjects(1, is_terminating=True, grace_s=30)
    status, _ = closing(pods=going, conditions=[before, theirs])
    assert told(status)["StatusPatch"] == "theirs"
    assert status.tree["status"]["conditions"][0]["lastTransitionTime"] == "2026-01-01T11:59:00Z"


def test_a_namespace_that_begins_to_go_says_so() -> None:
    seen = namespace.Observed(space(going=True), {Pod.resource: namespace.RemainingObjects(1)}, NOW)
    status, *_ = namespace.reconcile(seen)
    assert isinstance(status, Patch)
    assert status.tree == {"status": {"phase": "Terminating", "conditions": []}}


def test_an_empty_namespace_is_let_go() -> None:
    (finalize,) = closing()
    assert isinstance(finalize, Finalize)


def test_every_namespace_gets_an_account_and_the_authority() -> None:
    """The root CA comes first: pods are admitted once the ServiceAccount exists, and mount both."""
    new = space(going=False)
    (account,) = serviceaccount.reconcile(serviceaccount.Observed(new, None, True, NOW))
    assert isinstance(account, Create)
    assert account.kind is ServiceAccount
    (authority,) = root_ca.reconcile(root_ca.Observed(new, None, "PEM"))
    assert isinstance(authority, Create)
    assert authority.tree["data"] == {"ca.crt": "PEM"}


def test_an_account_does_not_wait_for_ever_for_an_authority_that_is_refused() -> None:
    new = space(going=False)
    due = NOW + serviceaccount.ROOT_CA_TIMEOUT
    early = serviceaccount.reconcile(serviceaccount.Observed(new, None, False, NOW))
    assert list(early) == [RecheckAt(due)]
    (account,) = serviceaccount.reconcile(serviceaccount.Observed(new, None, False, due))
    assert isinstance(account, Create)


def test_a_changed_authority_is_restored() -> None:
    changed = msgspec.convert({"data": {"ca.crt": "evil", "more": "x"}}, ConfigMap)
    (patch,) = root_ca.reconcile(root_ca.Observed(space(going=False), changed, "PEM"))
    assert isinstance(patch, Patch)
    assert patch.tree == {"data": {"more": None, "ca.crt": "PEM"}}


def test_a_closing_namespace_gets_nothing() -> None:
    closed = space(going=True)
    assert list(serviceaccount.reconcile(serviceaccount.Observed(closed, None, True, NOW))) == []
    assert list(root_ca.reconcile(root_ca.Observed(closed, None, "PEM"))) == []


def pod(**more: Any) -> Pod:
    return msgspec.convert({"metadata": {"name": "p", "uid": "p"}, **more}, Pod)


def test_pods_of_a_vanished_node_are_given_up_after_a_quarantine() -> None:
    lost = pod(spec={"nodeName": "n"}, status={"phase": "Running"})
    since = NOW - timedelta(seconds=10)
    assert list(pod_gc.reconcile(pod_gc.Observed(lost, None, since, NOW))) == [
        RecheckAt(since + pod_gc.QUARANTINE)
    ]
    since = NOW - timedelta(seconds=41)
    failed, delete = pod_gc.reconcile(pod_gc.Observed(lost, None, since, NOW))
    assert isinstance(failed, Patch)
    assert failed.tree["status"]["phase"] == "Failed"
    assert failed.tree["status"]["conditions"][0]["reason"] == "DeletionByPodGC"
    assert delete == Delete(lost, grace_period_s=0)


def test_a_pod_that_goes_without_ever_having_had_a_node_is_removed() -> None:
    unplaced = pod(metadata={"name": "p", "uid": "p", "deletionTimestamp": NOW.isoformat()})
    assert list(pod_gc.reconcile(pod_gc.Observed(unplaced, None, None, NOW))) == [
        Patch(unplaced, {"status": {"phase": "Failed"}}, subresource="status"),
        Delete(unplaced, grace_period_s=0),
    ]


@pytest.mark.parametrize(
    ("ready", "key", "is_ended"),
    [
        ("Unknown", "node.kubernetes.io/out-of-service", True),
        ("True", "node.kubernetes.io/out-of-service", False),
        ("Unknown", "node.kubernetes.io/unreachable", False),
    ],
)
def test_a_pod_that_goes_is_removed_from_a_node_that_is_off(
    ready: str, key: str, is_ended: bool
) -> None:
    tree = {
        "spec": {"taints": [{"key": key, "effect": "NoExecute"}]},
        "status": {"conditions": [{"type": "Ready", "status": ready}]},
    }
    node = msgspec.convert(tree, Node)
    going = {"name": "p", "uid": "p", "deletionTimestamp": NOW.isoformat()}
    stuck = pod(metadata=going, spec={"nodeName": "n"}, status={"phase": "Running"})
    found = list(pod_gc.reconcile(pod_gc.Observed(stuck, node, None, NOW)))
    assert (Delete(stuck, grace_period_s=0) in found) is is_ended


def test_the_oldest_of_too_many_finished_pods_go() -> None:
    finished = tuple(
        pod(metadata={"name": f"p{i}", "creationTimestamp": (NOW - timedelta(days=i)).isoformat()})
        for i in range(5)
    )
    (batch,) = pod_gc.reconcile(pod_gc.TerminatedPods(finished, threshold=3))
    assert isinstance(batch, Batch)
    assert [act.obj.metadata.name for act in batch.actions if isinstance(act, Delete)] == [
        "p4",
        "p3",
    ]
