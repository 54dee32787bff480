"""The default RBAC roles and bindings, and their reconciliation."""

from collections import Counter
from typing import Any

from pybernetes.machinery.releases import NEWEST
from pybernetes.schema import scheme as schemes
from pybernetes.services.apiserver.controllers.bootstrap import complete_object
from pybernetes.services.apiserver.core import strategies, trees
from pybernetes.services.apiserver.core.auth import default_roles
from pybernetes.services.apiserver.core.auth.default_roles import GROUP, reconciled
from pybernetes.services.apiserver.core.served_resources import ServedResources

WANTED = {
    (each.plural, trees.namespace_of(each.tree), trees.name_of(each.tree)): each.tree
    for each in default_roles.default_objects()
}


def stored(plural: str, name: str, namespace: str = "", **change: Any) -> dict[str, Any]:
    tree = WANTED[plural, namespace, name]
    return {**tree, "metadata": {**tree["metadata"], "uid": "1"}, **change}


def test_every_default_object_is_valid_and_canonical() -> None:
    resources = ServedResources(schemes.load())
    for (plural, _, name), tree in WANTED.items():
        completed = complete_object(resources.find(GROUP, "v1", plural), tree)
        assert not list(strategies.for_resource(GROUP, plural).validate(completed)), name
        kind = {"kind": completed["kind"], "apiVersion": completed["apiVersion"]}
        assert completed == {**kind, **tree}


def test_every_binding_references_an_existing_role() -> None:
    for (plural, namespace, name), tree in WANTED.items():
        if plural.endswith("bindings"):
            kind = f"{tree['roleRef']['kind'].lower()}s"
            assert (kind, namespace, tree["roleRef"]["name"]) in WANTED, name
    assert Counter(plural for plural, _, _ in WANTED)["clusterrolebindings"] == 54


def test_only_the_control_plane_proxy_may_read_secrets() -> None:
    binding = WANTED["clusterrolebindings", "", "system:pybernetes-gateway"]
    assert [each["name"] for each in binding["subjects"]] == ["system:kube-proxy"]
    for_joined_machines = WANTED["clusterroles", "", "system:node-proxier"]["rules"]
    assert not any("secrets" in rule["resources"] for rule in for_joined_machines)


def test_aggregated_roles_contain_the_aggregated_rules() -> None:
    edit, admin = (WANTED["clusterroles", "", name]["rules"] for name in ("edit", "admin"))
    pods = {"apiGroups": [""], "resources": ["pods/eviction"], "verbs": ["create"]}
    assert pods in edit
    assert pods in admin
    assert len(admin) > len(edit)


def test_up_to_date_object_is_not_changed() -> None:
    for plural, namespace, name in WANTED:
        existing = stored(plural, name, namespace)
        assert reconciled(existing, WANTED[plural, namespace, name]) is None


def test_reconcile_keeps_additions_and_restores_removals() -> None:
    plural = "clusterroles"
    name = "system:basic-user"
    desired = WANTED[plural, "", name]
    extra_rule = {"apiGroups": ["x"], "resources": ["y"], "verbs": ["get"]}
    result = reconciled(stored(plural, name, rules=[extra_rule, desired["rules"][0]]), desired)
    assert result is not None
    missing_rule = {
        "apiGroups": ["authentication.k8s.io"],
        "resources": ["selfsubjectreviews"],
        "verbs": ["create"],
    }
    assert result["rules"] == [extra_rule, desired["rules"][0], missing_rule]

    plural = "clusterrolebindings"
    name = "system:discovery"
    other = {"apiGroup": GROUP, "kind": "User", "name": "bob"}
    desired = WANTED[plural, "", name]
    result = reconciled(stored(plural, name, subjects=[other]), desired)
    assert result is not None
    assert result["subjects"] == [other, *desired["subjects"]]


def test_binding_with_a_different_role_ref_is_replaced() -> None:
    desired = WANTED["clusterrolebindings", "", "system:discovery"]
    other = {**desired["roleRef"], "name": "cluster-admin"}
    assert (
        reconciled(stored("clusterrolebindings", "system:discovery", roleRef=other), desired)
        == desired
    )


def test_autoupdate_false_disables_reconciliation() -> None:
    name = "system:basic-user"
    role = stored("clusterroles", name, rules=[])
    role["metadata"]["annotations"] = {default_roles.AUTOUPDATE: "false"}
    assert reconciled(role, WANTED["clusterroles", "", name]) is None


def test_roles_of_1_37_only_add_to_those_of_the_default_release() -> None:
    resources = ServedResources(schemes.load())
    added = Counter[str]()
    for each in default_roles.default_objects(NEWEST):
        name = trees.name_of(each.tree)
        completed = complete_object(resources.find(GROUP, "v1", each.plural), each.tree)
        assert completed == {**completed, **each.tree}
        before = WANTED.get((each.plural, trees.namespace_of(each.tree), name))
        if before != each.tree:
            added[name.removeprefix("system:").removeprefix("controller:")] += 1
        assert before is None or reconciled(each.tree, before) is None
    assert added == {
        **dict.fromkeys(("node", "kube-scheduler", "node-controller"), 1),
        "device-taint-eviction-controller": 1,
        "cluster-trust-bundle-discovery": 2,  # a role and its binding
        "kube-apiserver-serving-clustertrustbundle-publisher": 2,
        "podcertificaterequestcleaner": 2,
        "storage-version-migrator-controller": 2,
    }
