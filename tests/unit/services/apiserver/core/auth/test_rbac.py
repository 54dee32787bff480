"""RBAC authorization by roles and bindings."""

from typing import Any

from pybernetes.services.apiserver.auth.authn import User, service_account_groups
from pybernetes.services.apiserver.core.auth.grants import Access, Verdict
from pybernetes.services.apiserver.core.auth.rbac import Policy

BOB = User("bob", ("dev", "system:authenticated"))
LIST_PODS = Access(verb="list", resource="pods", namespace="a")


def rule(verbs: str, resources: str = "", group: str = "", **more: Any) -> dict[str, Any]:
    resource_fields = {"apiGroups": [group], "resources": resources.split()} if resources else {}
    return {"verbs": verbs.split(), **resource_fields, **more}


def binding(role: str, *subjects: tuple[str, str], kind: str = "ClusterRole") -> dict[str, Any]:
    return {
        "roleRef": {"kind": kind, "name": role},
        "subjects": [{"kind": kind, "name": name} for kind, name in subjects],
    }


def policy(*rules: dict[str, Any], namespace: str = "") -> Policy:
    rbac = Policy()
    rbac.set_role(("", "reader"), {"rules": list(rules)})
    rbac.set_binding((namespace, "readers"), binding("reader", ("User", "jane"), ("User", "bob")))
    return rbac


def reason(verdict: Verdict | None) -> str:
    return verdict.reason if verdict else ""


def test_cluster_role_applies_in_the_scope_of_its_binding() -> None:
    cluster_wide, namespaced = (
        policy(rule("list", "pods"), namespace=scope) for scope in ("", "a")
    )
    assert reason(cluster_wide.authorize(BOB, LIST_PODS)) == (
        'RBAC: allowed by ClusterRoleBinding "readers" of ClusterRole "reader" to User "bob"'
    )
    assert reason(namespaced.authorize(BOB, LIST_PODS)) == (
        'RBAC: allowed by RoleBinding "readers/a" of ClusterRole "reader" to User "bob"'
    )
    all_namespaces = Access(verb="list", resource="pods")
    assert cluster_wide.authorize(BOB, all_namespaces)
    assert namespaced.authorize(BOB, all_namespaces) is None
    assert namespaced.authorize(BOB, Access(verb="list", resource="pods", namespace="b")) is None
    assert cluster_wide.authorize(User("eve", ("dev",)), LIST_PODS) is None


def test_groups_and_service_accounts_can_be_subjects() -> None:
    rbac = Policy()
    rbac.set_role(("a", "reader"), {"rules": [rule("list", "pods")]})
    rbac.set_binding(("a", "devs"), binding("reader", ("Group", "dev"), kind="Role"))
    assert reason(rbac.authorize(BOB, LIST_PODS)) == (
        'RBAC: allowed by RoleBinding "devs/a" of Role "reader" to Group "dev"'
    )
    robot = User("system:serviceaccount:a:robot", service_account_groups("a"))
    assert rbac.authorize(robot, LIST_PODS) is None
    rbac.set_binding(("a", "robots"), binding("reader", ("ServiceAccount", "robot"), kind="Role"))
    assert reason(rbac.authorize(robot, LIST_PODS)) == (
        'RBAC: allowed by RoleBinding "robots/a" of Role "reader" to ServiceAccount "robot/a"'
    )
    assert rbac.authorize(User("robot", ()), LIST_PODS) is None


def test_rules_match_resource_names_subresources_and_wildcards() -> None:
    def may(
        rule: dict[str, Any], verb: str, resource_path: str, name: str = "", group: str = ""
    ) -> bool:
        resource, _, subresource = resource_path.partition("/")
        access = Access(
            verb=verb, group=group, resource=resource, subresource=subresource, name=name
        )
        return policy(rule).authorize(BOB, access) is not None

    named_rule = rule("get", "configmaps", resourceNames=["x"])
    assert may(named_rule, "get", "configmaps", "x")
    assert not may(named_rule, "get", "configmaps", "y")
    assert not may(named_rule, "get", "configmaps")
    assert not may(rule("get", "pods"), "get", "pods/log")
    assert may(rule("get", "pods/log"), "get", "pods/log")
    assert may(rule("update", "*/scale", "*"), "update", "deployments/scale", group="apps")
    assert not may(rule("update", "*/scale", "*"), "update", "deployments", group="apps")
    assert may(rule("*", "*", "apps"), "delete", "deployments/status", group="apps")
    assert not may(rule("*", "*", "apps"), "delete", "jobs", group="batch")


def test_non_resource_urls_need_a_cluster_role_binding() -> None:
    rules = rule("get", nonResourceURLs=["/metrics", "/logs/*"])
    for path, expected in (("/metrics", True), ("/metrics/x", False), ("/logs/a/b", True)):
        access = Access(verb="get", path=path)
        assert (policy(rules).authorize(BOB, access) is not None) == expected
        assert policy(rules, namespace="a").authorize(BOB, access) is None


def test_role_and_binding_changes_apply_immediately() -> None:
    rbac = policy(rule("list", "pods"))
    assert rbac.authorize(BOB, LIST_PODS)
    rbac.set_role(("", "reader"), {"rules": [rule("get", "pods")]})
    assert rbac.authorize(BOB, LIST_PODS) is None
    rbac.set_role(("", "reader"), {"rules": [rule("list", "pods")]})
    assert rbac.authorize(BOB, LIST_PODS)
    rbac.set_binding(("", "readers"), binding("reader", ("User", "jane")))
    assert rbac.authorize(BOB, LIST_PODS) is None
    assert rbac.authorize(User("jane", ()), LIST_PODS)
    rbac.set_binding(("", "readers"), None)
    assert rbac.authorize(User("jane", ()), LIST_PODS) is None
    rbac.set_binding(("", "readers"), binding("reader", ("User", "bob")))
    rbac.set_role(("", "reader"), None)
    assert rbac.authorize(BOB, LIST_PODS) is None
    assert rbac.faults(BOB, "a") == ['clusterrole.rbac.authorization.k8s.io "reader" not found']
