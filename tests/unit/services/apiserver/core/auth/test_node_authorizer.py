"""The Node authorizer: a node may access only the objects that its pods reference."""

from typing import Any

import pytest

from pybernetes.machinery import fields, labels, local_volumes
from pybernetes.services.apiserver.core.auth.default_roles import node_rules
from pybernetes.services.apiserver.core.auth.grants import Access, Verdict, of_rules
from pybernetes.services.apiserver.core.auth.node_authorizer import authorize
from pybernetes.services.apiserver.core.auth.node_graph import NodeGraph

RULES = tuple(of_rules(node_rules()))


def pod(node: str = "n1", **spec: Any) -> dict[str, Any]:
    return {"metadata": {"name": "p"}, "spec": {"nodeName": node, **spec}}


def graph(**spec: Any) -> NodeGraph:
    node_graph = NodeGraph()
    node_graph.set_pod("a", "p", pod(**spec))
    return node_graph


def check(found: NodeGraph, verb: str, resource: str, name: str = "", **more: Any) -> Verdict:
    resource, _, subresource = resource.partition("/")
    access = Access(
        verb=verb,
        resource=resource,
        subresource=subresource,
        name=name,
        **{"namespace": "a", **more},
    )
    return authorize("n1", access, found, RULES)


def test_node_can_read_secrets_and_config_maps_of_its_pods() -> None:
    variable = {"name": "x", "valueFrom": {"secretKeyRef": {"name": "key"}}}
    sources = [{"configMap": {"name": "part"}}, {"secret": {"name": "other"}}]
    found = graph(
        serviceAccountName="robot",
        imagePullSecrets=[{"name": "pull"}],
        containers=[{"env": [variable], "envFrom": [{"configMapRef": {"name": "all"}}]}],
        volumes=[{"name": "v", "projected": {"sources": sources}}],
    )
    for name in ("key", "pull", "other"):
        assert check(found, "get", "secrets", name).allowed
    for name in ("part", "all"):
        assert check(found, "watch", "configmaps", name).allowed
    assert check(found, "create", "serviceaccounts/token", "robot").allowed
    assert check(found, "get", "secrets", "foreign").reason == (
        "no relationship found between node 'n1' and this object"
    )
    assert check(found, "list", "secrets").reason == "No Object name found"
    assert check(found, "update", "secrets", "key").reason == "can only read resources of this type"
    assert not check(found, "get", "secrets", "key", namespace="b").allowed
    found.set_pod("a", "p", None)
    assert not check(found, "get", "secrets", "key").allowed


def test_pods_of_other_nodes_and_mirror_pods_grant_no_access() -> None:
    volume = {"name": "v", "secret": {"secretName": "key"}}
    assert not check(graph(node="n2", volumes=[volume]), "get", "secrets", "key").allowed
    mirror = pod(volumes=[volume])
    mirror["metadata"]["annotations"] = {"kubernetes.io/config.mirror": "x"}
    found = NodeGraph()
    found.set_pod("a", "p", mirror)
    assert check(found, "get", "pods", "p").allowed
    assert not check(found, "get", "secrets", "key").allowed


def test_node_can_read_the_pvcs_pvs_and_csi_secrets_of_its_pods() -> None:
    claim = {"name": "v", "persistentVolumeClaim": {"claimName": "data"}}
    found = graph(volumes=[claim])
    secret = {"name": "disk", "namespace": "storage"}
    found.set_volume(
        "pv",
        {
            "metadata": {"name": "pv"},
            "spec": {
                "claimRef": {"namespace": "a", "name": "data"},
                "csi": {"nodeStageSecretRef": secret},
            },
        },
    )
    assert check(found, "get", "persistentvolumeclaims", "data").allowed
    assert check(found, "get", "persistentvolumes", "pv", namespace="").allowed
    assert check(found, "get", "secrets", "disk", namespace="storage").allowed
    found.set_pod("a", "p", None)
    assert not check(found, "get", "persistentvolumes", "pv", namespace="").allowed
    assert not check(found, "get", "secrets", "disk", namespace="storage").allowed


def test_node_can_watch_and_patch_only_its_local_pvs() -> None:
    found = NodeGraph()
    found.set_volume("pv", {"metadata": {"labels": {local_volumes.NODE: "n1"}}, "spec": {}})
    found.set_volume("no", {"metadata": {"labels": {local_volumes.NODE: "n2"}}, "spec": {}})
    own, others = (labels.parse(f"{local_volumes.NODE}={name}") for name in ("n1", "n2"))
    for verb in ("list", "watch"):
        assert check(found, verb, "persistentvolumes", namespace="", labels=own).allowed
        assert not check(found, verb, "persistentvolumes", namespace="", labels=others).allowed
    assert check(found, "patch", "persistentvolumes", "pv", namespace="").allowed
    assert not check(found, "patch", "persistentvolumes", "no", namespace="").allowed


def test_pod_watch_requires_the_nodes_own_field_selector() -> None:
    own, others = (fields.parse(f"spec.nodeName={name}") for name in ("n1", "n2"))
    assert check(graph(), "watch", "pods", namespace="", fields=own).allowed
    assert check(graph(), "watch", "pods", namespace="", fields=others).reason == (
        "can only list/watch pods with spec.nodeName field selector"
    )


@pytest.mark.parametrize(
    ("verb", "resource", "name", "more", "reason"),
    [
        ("get", "nodes", "n1", {}, None),
        ("update", "nodes/status", "n1", {}, None),
        ("get", "nodes", "n2", {}, "node 'n1' cannot read 'n2', only its own Node object"),
        ("list", "nodes", "", {}, "node 'n1' cannot read all nodes, only its own Node object"),
        ("delete", "nodes", "n1", {}, ""),
        (
            *("update", "leases", "n1"),
            {"group": "coordination.k8s.io", "namespace": "kube-node-lease"},
            None,
        ),
        (
            *("update", "leases", "n1", {"group": "coordination.k8s.io"}),
            'can only access leases in the "kube-node-lease" system namespace',
        ),
        ("create", "events", "", {}, None),
        ("list", "services", "", {}, None),
        ("create", "services", "", {}, ""),
    ],
)
def test_static_rules_limit_a_node_to_its_own_node_and_lease(
    verb: str, resource: str, name: str, more: dict[str, str], reason: str | None
) -> None:
    found = check(NodeGraph(), verb, resource, name, **{"namespace": "", **more})
    assert (found.allowed, found.reason) == (reason is None, reason or "")
