"""RBAC escalation prevention: a user can grant only permissions that they hold."""

from typing import Any

from pybernetes.services.apiserver.core.auth import escalation
from pybernetes.services.apiserver.core.auth.grants import Grant, of_rules


def grants(verbs: str, groups: str, resources: str, *names: str) -> list[Grant]:
    rule: dict[str, Any] = {"verbs": verbs.split(), "resources": resources.split()}
    rule["apiGroups"] = ["" if group == "core" else group for group in groups.split()]
    return list(of_rules([{**rule, "resourceNames": list(names)}]))


def paths(*urls: str) -> list[Grant]:
    return list(of_rules([{"verbs": ["get"], "nonResourceURLs": list(urls)}]))


def test_permission_can_be_covered_by_several_rules_combined() -> None:
    held = [*grants("get list", "core", "pods"), *grants("*", "core apps", "deployments */log")]
    assert not list(escalation.uncovered(held, grants("get", "core", "pods deployments pods/log")))
    assert not list(escalation.uncovered(grants("*", "*", "*"), held))
    assert list(escalation.uncovered(held, grants("get", "*", "pods")))
    assert list(escalation.uncovered(held, grants("*", "core", "pods")))


def test_permission_on_one_name_does_not_cover_all_names() -> None:
    one = grants("get", "core", "secrets", "x")
    assert list(escalation.uncovered(one, grants("get", "core", "secrets")))
    assert list(escalation.uncovered(one, grants("get", "core", "secrets", "x", "y")))
    assert not list(escalation.uncovered(grants("get", "core", "secrets"), one))


def test_non_resource_urls_are_covered_by_prefix() -> None:
    assert not list(escalation.uncovered(paths("/logs/*"), paths("/logs/a", "/logs/a/*")))
    assert list(escalation.uncovered(paths("/logs/*"), paths("/logs")))
    assert list(escalation.uncovered(grants("*", "*", "*"), paths("/logs")))


def test_error_lists_missing_permissions_as_kubernetes_does() -> None:
    wanted = [*grants("get list", "core", "pods nodes", "x"), *paths("/logs")]
    missing = escalation.uncovered(grants("list", "core", "pods"), wanted)
    assert escalation.refusal("bob", ["dev"], missing) == (
        'user "bob" (groups=["dev"]) is attempting to grant RBAC permissions not currently held:\n'
        '{APIGroups:[""], Resources:["nodes"], ResourceNames:["x"], Verbs:["get" "list"]}\n'
        '{APIGroups:[""], Resources:["pods"], ResourceNames:["x"], Verbs:["get"]}\n'
        '{NonResourceURLs:["/logs"], Verbs:["get"]}'
    )
