"""NodeRestriction: a node may write only its own objects."""

from typing import Any

import pytest

from pybernetes.services.apiserver.core.auth.node_restriction import (
    RULES,
    NodeWrite,
    foreign_audience,
)

MIRROR = {"kubernetes.io/config.mirror": "x"}
OWNER = {"apiVersion": "v1", "kind": "Node", "name": "n1", "uid": "7", "controller": True}


def judge(
    resource: str,
    verb: str,
    new: dict[str, Any] | None = None,
    old: dict[str, Any] | None = None,
    *,
    group: str = "",
    name: str = "",
    namespace: str = "a",
    pod: dict[str, Any] | None = None,
) -> str | None:
    plural, _, subresource = resource.partition("/")
    wanted = NodeWrite("n1", verb, name, namespace, new, old, pod, "7")
    return RULES[group, plural, subresource](wanted)


def mirror(owner: dict[str, Any] = OWNER, **spec: Any) -> dict[str, Any]:
    metadata = {"name": "p", "annotations": MIRROR, "ownerReferences": [owner]}
    return {"metadata": metadata, "spec": {"nodeName": "n1", **spec}}


def test_a_node_makes_only_mirror_pods_of_its_own() -> None:
    assert judge("pods", "create", mirror()) is None
    assert judge("pods", "create", {"metadata": {}, "spec": {"nodeName": "n1"}}) == (
        'pod does not have "kubernetes.io/config.mirror" annotation, node "n1" can only create '
        "mirror pods"
    )
    assert judge("pods", "create", mirror(nodeName="n2")) == (
        'node "n1" can only create pods with spec.nodeName set to itself'
    )
    assert judge("pods", "create", mirror({**OWNER, "uid": "8"})) == (
        "node n1 UID mismatch: expected 8 got 7"
    )
    secret = {"name": "v", "secret": {"secretName": "x"}}
    assert judge("pods", "create", mirror(volumes=[secret])) == (
        'node "n1" can not create pods that reference secrets'
    )


def test_a_node_reports_on_its_own_pods_and_relabels_none() -> None:
    here, there = ({"metadata": {}, "spec": {"nodeName": name}} for name in ("n1", "n2"))
    assert judge("pods/status", "update", here, here) is None
    assert judge("pods/status", "update", there, there) == (
        'node "n1" can only update pod status for pods with spec.nodeName set to itself'
    )
    relabelled = {**here, "metadata": {"labels": {"app": "web"}}}
    assert judge("pods/status", "update", relabelled, here) == (
        'node "n1" cannot update labels through pod status'
    )
    assert judge("pods/eviction", "create", {}, pod=here) is None
    assert judge("pods/eviction", "create", {}, pod=there)
    assert judge("pods", "delete", old=there)


@pytest.mark.parametrize(
    ("label", "is_own"),
    [
        ("app", True),
        ("example.com/x", True),
        ("kubernetes.io/hostname", True),
        ("node.kubernetes.io/x", True),
        ("node-role.kubernetes.io/control-plane", False),
        ("node-restriction.kubernetes.io/x", False),
        ("x.k8s.io/y", False),
    ],
)
def test_a_node_gives_itself_no_labels_that_steer_pods(label: str, is_own: bool) -> None:
    old = {"metadata": {"name": "n1"}, "spec": {}}
    new = {"metadata": {"name": "n1", "labels": {label: "x"}}, "spec": {}}
    assert judge("nodes", "update", new, old, name="n1") == (
        None if is_own else f"is not allowed to modify labels: {label}"
    )


def test_a_node_changes_neither_its_taints_nor_others() -> None:
    old: dict[str, Any] = {"metadata": {"name": "n1"}, "spec": {}}
    new = {**old, "spec": {"taints": [{"key": "x"}]}}
    assert judge("nodes", "update", new, old, name="n1") == (
        'node "n1" is not allowed to modify taints'
    )
    assert judge("nodes/status", "update", old, old, name="n2") == (
        'node "n1" is not allowed to modify node "n2"'
    )


def test_tokens_are_for_pods_that_run_there() -> None:
    source = {"serviceAccountToken": {"audience": "vault"}}
    volumes = [{"name": "v", "projected": {"sources": [source]}}]
    pod = {"metadata": {"uid": "3"}, "spec": {"nodeName": "n1", "volumes": volumes}}
    bound = {"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "3"}
    asked: dict[str, Any] = {"spec": {"boundObjectRef": bound, "audiences": ["vault"]}}
    assert judge("serviceaccounts/token", "create", asked, pod=pod) is None
    assert judge("serviceaccounts/token", "create", {"spec": {}}, pod=pod) == (
        "node requested token not bound to a pod"
    )
    away = {**pod, "spec": {"nodeName": "n2"}}
    assert judge("serviceaccounts/token", "create", asked, pod=away) == (
        "node requested token bound to a pod scheduled on a different node"
    )
    assert foreign_audience(NodeWrite("n1", "create", "", "a", asked, None, pod)) is None
    asked["spec"]["audiences"] = ["bank"]
    assert foreign_audience(NodeWrite("n1", "create", "", "a", asked, None, pod)) == "bank"
