"""The ResourceQuota reconciler: usage, and the revision of the last charge."""

from datetime import UTC, datetime
from typing import Any

import msgspec

from pybernetes.api.core_v1 import ResourceQuota
from pybernetes.rules.quota import PODS, SERVICES
from pybernetes.services.controller.core.actions import Patch, RecheckAt
from pybernetes.services.controller.core.policy import resourcequota
from pybernetes.services.controller.core.policy.resourcequota import Charges, Observed

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def quota(hard: dict[str, str], used: dict[str, str] | None = None, version: int = 1) -> Any:
    metadata = {"name": "small", "uid": "q", "resourceVersion": str(version)}
    status = {} if used is None else {"hard": hard, "used": used}
    return msgspec.convert(
        {"metadata": metadata, "spec": {"hard": hard}, "status": status}, ResourceQuota
    )


def test_usage_is_summed_for_each_hard_limit() -> None:
    resource_quota = quota({"pods": "5", "requests.memory": "1Gi", "services": "3", "strange": "1"})
    pods = [{"pods": "1", "requests.memory": "100Mi"}, {"pods": "1", "requests.memory": "28Mi"}]
    [patch] = resourcequota.reconcile(Observed(resource_quota, {PODS: pods, SERVICES: ()}))
    assert isinstance(patch, Patch)
    assert (patch.subresource, patch.is_versioned) == ("status", True)
    assert patch.tree["status"]["hard"] == resource_quota.spec.hard
    assert patch.tree["status"]["used"] == {
        "pods": "2",
        "requests.memory": "128Mi",
        "services": "0",
    }


def test_usage_of_a_removed_limit_is_cleared() -> None:
    old = quota({"pods": "5"}, {"pods": "1", "services": "1"})
    [patch] = resourcequota.reconcile(Observed(old, {PODS: [{"pods": "1"}]}))
    assert isinstance(patch, Patch)
    assert patch.tree["status"]["used"] == {"pods": "1", "services": None}


def test_equal_quantities_in_another_format_are_not_rewritten() -> None:
    resource_quota = quota({"cpu": "5"}, {"cpu": "1000m"})
    assert list(resourcequota.reconcile(Observed(resource_quota, {PODS: [{"cpu": "1"}]}))) == []
    again = resourcequota.reconcile(Observed(resource_quota, {PODS: [{"cpu": "1"}]}, NOW))
    assert list(again) == [RecheckAt(NOW)]


def test_last_charge_is_the_revision_of_the_last_usage_increase() -> None:
    hard = {"pods": "5", "services": "5"}
    charges = Charges()
    versions = [
        quota(hard, {"pods": "0", "services": "1"}, version=3),
        quota(hard, {"pods": "1", "services": "1"}, version=5),
        quota(hard, {"pods": "0", "services": "1"}, version=8),
    ]
    for old, new in zip([None, *versions], versions, strict=False):
        charges.change(old, new)
    assert [charges.last(versions[-1], resource) for resource in (PODS, SERVICES)] == [5, 3]
    charges.change(versions[-1], None)
    assert charges.last(versions[-1], PODS) == 0
