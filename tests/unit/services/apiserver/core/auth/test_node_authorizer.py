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
    made = NodeGraph()
    made.set_pod("a", "p", pod(**spec))
    return made


def ask(found: NodeGraph, verb: str, resource: str, name: str = "", **more: Any) -> Verdict:
    resource, _, subresource = resource.partition("/")
    access = Access(
        verb=verb,
        resource=resource,
        subresource=subresource,
        name=name,
        **{"namespace": "a", **more},
    )
    return authorize("n1", access, found, RULES)


def test_secrets_and_config_maps_come_with_pods() -> None:
    variable = {"name": "x", "valueFrom": {"secretKeyRef": {"name": "key"}}}
    sources = [{"configMap": {"name": "part"}}, {"secret": {"name": "other"}}]
    found = graph(
        serviceAccountName="robot",
        imagePullSecrets=[{"name": "pull"}],
        containers=[{"env": [variable], "envFrom": [{"configMapRef": {"name": "all"}}]}],
        volumes=[{"name": "v", "projected": {"sources": sources}}],
    )
    for name in ("key", "pull", "other"):
        assert ask(found, "get", "secrets", name).allowed
    for name in ("part", "all"):
        assert ask(found, "watch", "configmaps", name).allowed
    assert ask(found, "create", "serviceaccounts/token", "robot").allowed
    assert ask(found, "get", "secrets", "foreign").reason == (
        "no relationship found between node 'n1' and this object"
    )
    assert ask(found, "list", "secrets").reason == "No Object name found"
    assert ask(found, "update", "secrets", "key").reason == "can only read resources of this type"
    assert not ask(found, "get", "secrets", "key", namespace="b").allowed
    found.set_pod("a", "p", None)
    assert not ask(found, "get", "secrets", "key").allowed


def test_pods_of_other_nodes_and_mirror_pods_open_nothing() -> None:
    volume = {"name": "v", "secret": {"secretName": "key"}}
    assert not ask(graph(node="n2", volumes=[volume]), "get", "secrets", "key").allowed
    mirror = pod(volumes=[volume])
    mirror["metadata"]["annotations"] = {"kubernetes.io/config.mirror": "x"}
    found = NodeGraph()
    found.set_pod("a", "p", mirror)
    assert ask(found, "get", "pods", "p").allowed
    assert not ask(found, "get", "secrets", "key").allowed


def test_volumes_come_with_claims_and_secrets_with_volumes() -> None:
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
    assert ask(found, "get", "persistentvolumeclaims", "data").allowed
    assert ask(found, "get", "persistentvolumes", "pv", namespace="").allowed
    assert ask(found, "get", "secrets", "disk", namespace="storage").allowed
    found.set_pod("a", "p", None)
    assert not ask(found, "get", "persistentvolumes", "pv", namespace="").allowed
    assert not ask(found, "get", "secrets", "disk", namespace="storage").allowed


def test_a_node_follows_the_volumes_that_are_its_directories() -> None:
    found = NodeGraph()
    found.set_volume("pv", {"metadata": {"labels": {local_volumes.NODE: "n1"}}, "spec": {}})
    found.set_volume("no", {"metadata": {"labels": {local_volumes.NODE: "n2"}}, "spec": {}})
    own, others = (labels.parse(f"{local_volumes.NODE}={name}") for name in ("n1", "n2"))
    for verb in ("list", "watch"):
        assert ask(found, verb, "persistentvolumes", namespace="", labels=own).allowed
        assert not ask(found, verb, "persistentvolumes", namespace="", labels=others).allowed
    assert ask(found, "patch", "persistentvolumes", "pv", namespace="").allowed
    assert not ask(found, "patch", "persistentvolumes", "no", namespace="").allowed


def test_pods_are_listed_by_node() -> None:
    own, others = (fields.parse(f"spec.nodeName={name}") for name in ("n1", "n2"))
    assert ask(graph(), "watch", "pods", namespace="", fields=own).allowed
    assert ask(graph(), "watch", "pods", namespace="", fields=others).reason == (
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
def test_every_node_may_do_the_same_to_what_is_its_own(
    verb: str, resource: str, name: str, more: dict[str, str], reason: str | None
) -> None:
    found = ask(NodeGraph(), verb, resource, name, **{"namespace": "", **more})
    assert (found.allowed, found.reason) == (reason is None, reason or "")
