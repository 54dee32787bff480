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


def test_a_role_has_each_rule_of_its_parts_once() -> None:
    selectors = [{"matchLabels": {label: "true"}} for label in ("view", "edit")]
    rule = {"clusterRoleSelectors": selectors}
    parts = (role("b", "pods", "nodes", label="view"), role("a", "pods", label="view"))
    others = (role("c", "secrets", label="edit"), role("d", "events"))
    whole = role("whole", "old", label="view", aggregationRule=rule)
    [patch] = clusterroles.reconcile(clusterroles.Observed(whole, (*parts, *others, whole)))
    assert isinstance(patch, Patch)
    assert [each["resources"] for each in patch.tree["rules"]] == [["pods"], ["nodes"], ["secrets"]]
    right = role("whole", "pods", "nodes", "secrets", aggregationRule=rule)
    assert list(clusterroles.reconcile(clusterroles.Observed(right, (*parts, *others)))) == []


def test_other_roles_are_left_alone() -> None:
    plain = role("plain", "pods")
    assert list(clusterroles.reconcile(clusterroles.Observed(plain, (plain,)))) == []
