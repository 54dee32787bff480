"""ClusterRole aggregation."""

from typing import Any

import msgspec

from pybernetes.api.rbac_v1 import ClusterRole
from pybernetes.services.controller.core.actions import Patch
from pybernetes.services.controller.core.policy import clusterroles


def role(name: str, *resources: str, label: str = "", **more: Any) -> ClusterRole:
    rules = [{"verbs": ["get"], "apiGroups": [""], "resources": [each]} for each in resources]
    metadata = {"name": name, "labels": {label: "true"} if label else {}}
    return msgspec.convert({"metadata": metadata, "rules": rules, **more}, ClusterRole)


def test_aggregated_role_gets_each_selected_rule_once() -> None:
    selectors = [{"matchLabels": {label: "true"}} for label in ("view", "edit")]
    rule = {"clusterRoleSelectors": selectors}
    selected = (role("b", "pods", "nodes", label="view"), role("a", "pods", label="view"))
    others = (role("c", "secrets", label="edit"), role("d", "events"))
    aggregated = role("whole", "old", label="view", aggregationRule=rule)
    [patch] = clusterroles.reconcile(
        clusterroles.Observed(aggregated, (*selected, *others, aggregated))
    )
    assert isinstance(patch, Patch)
    assert [each["resources"] for each in patch.tree["rules"]] == [["pods"], ["nodes"], ["secrets"]]
    in_sync = role("whole", "pods", "nodes", "secrets", aggregationRule=rule)
    assert list(clusterroles.reconcile(clusterroles.Observed(in_sync, (*selected, *others)))) == []


def test_role_without_aggregation_rule_is_unchanged() -> None:
    plain_role = role("plain", "pods")
    assert list(clusterroles.reconcile(clusterroles.Observed(plain_role, (plain_role,)))) == []
