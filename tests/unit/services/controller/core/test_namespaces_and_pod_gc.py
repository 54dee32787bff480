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


def make_namespace(*, terminating: bool, deleted: datetime = NOW, **status: Any) -> Namespace:
    deletion = {"deletionTimestamp": deleted.isoformat()} if terminating else {}
    tree = {
        "metadata": {"name": "shop", "uid": "ns", "creationTimestamp": NOW.isoformat()} | deletion,
        "spec": {"finalizers": ["kubernetes"]},
        "status": status,
    }
    return msgspec.convert(tree, Namespace)


def deletion_actions(
    *failures: str,
    deleted: datetime = NOW,
    conditions: Any = (),
    **contents: namespace.RemainingObjects,
) -> list[Any]:
    resources = {"pods": Pod.resource, "configmaps": ConfigMap.resource}
    by_resource = {resources[name]: remaining for name, remaining in contents.items()}
    shop = make_namespace(
        terminating=True, deleted=deleted, phase="Terminating", conditions=conditions
    )
    return list(namespace.reconcile(namespace.Observed(shop, by_resource, NOW, failures)))


def true_conditions(patch: Patch) -> dict[str, str]:
    """Return the messages of the True conditions, by type."""
    conditions = patch.tree["status"]["conditions"]
    return {each["type"]: each["message"] for each in conditions if each["status"] == "True"}


def test_namespace_deletion_deletes_pods_before_other_resources() -> None:
    existing = namespace.RemainingObjects(1)
    terminating = namespace.RemainingObjects(1, is_terminating=True, grace_s=30)
    both = deletion_actions(pods=existing, configmaps=existing)
    assert both == [DeleteContents((Pod.resource,), "shop"), RecheckAt(NOW)]
    waiting = deletion_actions(pods=terminating, configmaps=existing)
    assert not any(isinstance(action, DeleteContents) for action in waiting)
    assert deletion_actions(configmaps=existing) == [
        DeleteContents((ConfigMap.resource,), "shop"),
        RecheckAt(NOW),
    ]


def test_conditions_report_remaining_content_and_finalizers() -> None:
    with_finalizers = namespace.RemainingObjects(2, ("x", "y", "x"), is_terminating=True)
    status, _ = deletion_actions(pods=with_finalizers, configmaps=with_finalizers)
    assert true_conditions(status) == {}
    status, recheck = deletion_actions(configmaps=with_finalizers)
    assert true_conditions(status) == {
        "NamespaceContentRemaining": (
            "Some resources are remaining: configmaps. has 2 resource instances"
        ),
        "NamespaceFinalizersRemaining": (
            "Some content in the namespace has finalizers remaining: "
            "x in 2 resource instances, y in 1 resource instances"
        ),
    }
    assert recheck == RecheckAt(NOW + timedelta(seconds=8.5))
    assert [each["type"] for each in status.tree["status"]["conditions"]] == [
        "NamespaceDeletionDiscoveryFailure",
        "NamespaceDeletionGroupVersionParsingFailure",
        "NamespaceDeletionContentFailure",
        "NamespaceContentRemaining",
        "NamespaceFinalizersRemaining",
    ]


def test_pods_past_their_grace_period_are_a_content_failure() -> None:
    slow = namespace.RemainingObjects(1, is_terminating=True, grace_s=30)
    status, _ = deletion_actions(pods=slow, deleted=NOW - timedelta(seconds=31))
    assert true_conditions(status)["NamespaceDeletionContentFailure"] == (
        "Failed to delete all resource types, 1 remaining: "
        "unexpected items still remain in namespace: shop for gvr: /v1, Resource=pods"
    )


def test_deletion_failure_is_reported_and_does_not_block_other_content() -> None:
    status, _, delete, _ = deletion_actions("disk full", configmaps=namespace.RemainingObjects(1))
    assert true_conditions(status)["NamespaceDeletionContentFailure"] == (
        "Failed to delete all resource types, 1 remaining: disk full"
    )
    assert delete == DeleteContents((ConfigMap.resource,), "shop")
    assert not any(isinstance(action, Finalize) for action in deletion_actions("cannot be listed"))


def test_unavailable_aggregated_api_blocks_finalization_and_is_reported() -> None:
    shop = make_namespace(terminating=True, deleted=NOW, phase="Terminating", conditions=())
    observed = namespace.Observed(shop, {}, NOW, undiscovered=("toys.example.com/v1",))
    status, recheck = namespace.reconcile(observed)
    assert true_conditions(status)["NamespaceDeletionDiscoveryFailure"] == (
        "Discovery failed for some groups, 1 failing: unable to retrieve the complete list of "
        "server APIs: toys.example.com/v1: stale GroupVersion discovery: toys.example.com/v1"
    )
    assert recheck == RecheckAt(NOW + timedelta(seconds=1))


def test_foreign_conditions_and_transition_times_are_preserved() -> None:
    before = {
        "type": "NamespaceContentRemaining",
        "status": "True",
        "lastTransitionTime": (NOW - timedelta(minutes=1)).isoformat(),
    }
    foreign = {"type": "StatusPatch", "status": "True", "reason": "E2E", "message": "theirs"}
    terminating = namespace.RemainingObjects(1, is_terminating=True)
    status, _ = deletion_actions(configmaps=terminating, conditions=[before, foreign])
    assert true_conditions(status)["StatusPatch"] == "theirs"
    assert status.tree["status"]["conditions"][0]["lastTransitionTime"] == "2026-01-01T11:59:00Z"


def test_deleted_namespace_enters_the_terminating_phase() -> None:
    observed = namespace.Observed(
        make_namespace(terminating=True), {Pod.resource: namespace.RemainingObjects(1)}, NOW
    )
    status, *_ = namespace.reconcile(observed)
    assert isinstance(status, Patch)
    assert status.tree == {"status": {"phase": "Terminating", "conditions": []}}


def test_empty_namespace_is_finalized() -> None:
    (finalize,) = deletion_actions()
    assert isinstance(finalize, Finalize)


def test_namespace_gets_a_default_service_account_and_the_root_ca() -> None:
    """The root CA comes first: pods are admitted once the ServiceAccount exists, and mount both."""
    new = make_namespace(terminating=False)
    (account,) = serviceaccount.reconcile(serviceaccount.Observed(new, None, True, NOW))
    assert isinstance(account, Create)
    assert account.kind is ServiceAccount
    (config_map,) = root_ca.reconcile(root_ca.Observed(new, None, "PEM"))
    assert isinstance(config_map, Create)
    assert config_map.tree["data"] == {"ca.crt": "PEM"}


def test_service_account_is_created_after_the_root_ca_timeout() -> None:
    new = make_namespace(terminating=False)
    due = NOW + serviceaccount.ROOT_CA_TIMEOUT
    early = serviceaccount.reconcile(serviceaccount.Observed(new, None, False, NOW))
    assert list(early) == [RecheckAt(due)]
    (account,) = serviceaccount.reconcile(serviceaccount.Observed(new, None, False, due))
    assert isinstance(account, Create)


def test_modified_root_ca_config_map_is_restored() -> None:
    changed = msgspec.convert({"data": {"ca.crt": "evil", "more": "x"}}, ConfigMap)
    (patch,) = root_ca.reconcile(
        root_ca.Observed(make_namespace(terminating=False), changed, "PEM")
    )
    assert isinstance(patch, Patch)
    assert patch.tree == {"data": {"more": None, "ca.crt": "PEM"}}


def test_terminating_namespace_gets_no_service_account_or_root_ca() -> None:
    terminating_namespace = make_namespace(terminating=True)
    assert (
        list(
            serviceaccount.reconcile(
                serviceaccount.Observed(terminating_namespace, None, True, NOW)
            )
        )
        == []
    )
    assert list(root_ca.reconcile(root_ca.Observed(terminating_namespace, None, "PEM"))) == []


def pod(**more: Any) -> Pod:
    return msgspec.convert({"metadata": {"name": "p", "uid": "p"}, **more}, Pod)


def test_pods_of_a_deleted_node_are_deleted_after_the_quarantine() -> None:
    orphaned = pod(spec={"nodeName": "n"}, status={"phase": "Running"})
    since = NOW - timedelta(seconds=10)
    assert list(pod_gc.reconcile(pod_gc.Observed(orphaned, None, since, NOW))) == [
        RecheckAt(since + pod_gc.QUARANTINE)
    ]
    since = NOW - timedelta(seconds=41)
    failed, delete = pod_gc.reconcile(pod_gc.Observed(orphaned, None, since, NOW))
    assert isinstance(failed, Patch)
    assert failed.tree["status"]["phase"] == "Failed"
    assert failed.tree["status"]["conditions"][0]["reason"] == "DeletionByPodGC"
    assert delete == Delete(orphaned, grace_period_s=0)


def test_terminating_unscheduled_pod_is_force_deleted() -> None:
    unscheduled = pod(metadata={"name": "p", "uid": "p", "deletionTimestamp": NOW.isoformat()})
    assert list(pod_gc.reconcile(pod_gc.Observed(unscheduled, None, None, NOW))) == [
        Patch(unscheduled, {"status": {"phase": "Failed"}}, subresource="status"),
        Delete(unscheduled, grace_period_s=0),
    ]


@pytest.mark.parametrize(
    ("ready", "key", "is_deleted"),
    [
        ("Unknown", "node.kubernetes.io/out-of-service", True),
        ("True", "node.kubernetes.io/out-of-service", False),
        ("Unknown", "node.kubernetes.io/unreachable", False),
    ],
)
def test_terminating_pod_on_an_out_of_service_node_is_force_deleted(
    ready: str, key: str, is_deleted: bool
) -> None:
    tree = {
        "spec": {"taints": [{"key": key, "effect": "NoExecute"}]},
        "status": {"conditions": [{"type": "Ready", "status": ready}]},
    }
    node = msgspec.convert(tree, Node)
    terminating = {"name": "p", "uid": "p", "deletionTimestamp": NOW.isoformat()}
    stuck = pod(metadata=terminating, spec={"nodeName": "n"}, status={"phase": "Running"})
    result = list(pod_gc.reconcile(pod_gc.Observed(stuck, node, None, NOW)))
    assert (Delete(stuck, grace_period_s=0) in result) is is_deleted


def test_oldest_terminated_pods_above_the_threshold_are_deleted() -> None:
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


def test_empty_namespace_that_another_finalizer_holds_reports_no_content() -> None:
    stale = {"type": "NamespaceContentRemaining", "status": "True"}
    shop = make_namespace(terminating=True, phase="Terminating", conditions=[stale])
    meta = msgspec.structs.replace(shop.metadata, finalizers=("example.com/keep",))
    held = msgspec.structs.replace(shop, metadata=meta)
    patch, finalize = namespace.reconcile(namespace.Observed(held, {}, NOW))
    assert (true_conditions(patch), finalize) == ({}, Finalize(held))
