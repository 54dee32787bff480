"""The Node authorizer: a node may access only the objects that its pods reference."""

from typing import Any

import pytest

from pybernetes.contracts import local_volumes
from pybernetes.machinery import fields, labels
from pybernetes.machinery.releases import DEFAULT, NEWEST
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


def check(node_graph: NodeGraph, verb: str, resource: str, name: str = "", **more: Any) -> Verdict:
    resource, _, subresource = resource.partition("/")
    access = Access(
        verb=verb,
        resource=resource,
        subresource=subresource,
        name=name,
        **{"namespace": "a", **more},
    )
    return authorize("n1", access, node_graph, RULES)


def test_node_can_only_read_the_rules_for_fake_pods() -> None:
    name = "simulated.pybernetes.io"
    assert check(graph(), "watch", "configmaps", name).allowed
    assert not check(graph(), "update", "configmaps", name).allowed
    assert not check(graph(), "get", "configmaps", "other").allowed
    assert not check(graph(), "get", "secrets", name).allowed


def test_node_can_read_secrets_and_config_maps_of_its_pods() -> None:
    variable = {"name": "x", "valueFrom": {"secretKeyRef": {"name": "key"}}}
    sources = [{"configMap": {"name": "part"}}, {"secret": {"name": "other"}}]
    node_graph = graph(
        serviceAccountName="robot",
        imagePullSecrets=[{"name": "pull"}],
        containers=[{"env": [variable], "envFrom": [{"configMapRef": {"name": "all"}}]}],
        volumes=[{"name": "v", "projected": {"sources": sources}}],
    )
    for name in ("key", "pull", "other"):
        assert check(node_graph, "get", "secrets", name).allowed
    for name in ("part", "all"):
        assert check(node_graph, "watch", "configmaps", name).allowed
    assert check(node_graph, "create", "serviceaccounts/token", "robot").allowed
    assert check(node_graph, "get", "secrets", "foreign").reason == (
        "no relationship found between node 'n1' and this object"
    )
    assert check(node_graph, "list", "secrets").reason == "No Object name found"
    assert (
        check(node_graph, "update", "secrets", "key").reason
        == "can only read resources of this type"
    )
    assert not check(node_graph, "get", "secrets", "key", namespace="b").allowed
    node_graph.set_pod("a", "p", None)
    assert not check(node_graph, "get", "secrets", "key").allowed


def test_pods_of_other_nodes_and_mirror_pods_grant_no_access() -> None:
    volume = {"name": "v", "secret": {"secretName": "key"}}
    assert not check(graph(node="n2", volumes=[volume]), "get", "secrets", "key").allowed
    mirror = pod(volumes=[volume])
    mirror["metadata"]["annotations"] = {"kubernetes.io/config.mirror": "x"}
    node_graph = NodeGraph()
    node_graph.set_pod("a", "p", mirror)
    assert check(node_graph, "get", "pods", "p").allowed
    assert not check(node_graph, "get", "secrets", "key").allowed


def test_node_can_read_the_pvcs_pvs_and_csi_secrets_of_its_pods() -> None:
    pvc_volume = {"name": "v", "persistentVolumeClaim": {"claimName": "data"}}
    node_graph = graph(volumes=[pvc_volume])
    secret = {"name": "disk", "namespace": "storage"}
    node_graph.set_volume(
        "pv",
        {
            "metadata": {"name": "pv"},
            "spec": {
                "claimRef": {"namespace": "a", "name": "data"},
                "csi": {"nodeStageSecretRef": secret},
            },
        },
    )
    assert check(node_graph, "get", "persistentvolumeclaims", "data").allowed
    assert check(node_graph, "get", "persistentvolumes", "pv", namespace="").allowed
    assert check(node_graph, "get", "secrets", "disk", namespace="storage").allowed
    node_graph.set_pod("a", "p", None)
    assert not check(node_graph, "get", "persistentvolumes", "pv", namespace="").allowed
    assert not check(node_graph, "get", "secrets", "disk", namespace="storage").allowed


def test_node_can_watch_and_patch_only_its_local_pvs() -> None:
    node_graph = NodeGraph()
    node_graph.set_volume("pv", {"metadata": {"labels": {local_volumes.NODE: "n1"}}, "spec": {}})
    node_graph.set_volume("no", {"metadata": {"labels": {local_volumes.NODE: "n2"}}, "spec": {}})
    own_selector, others = (labels.parse(f"{local_volumes.NODE}={name}") for name in ("n1", "n2"))
    for verb in ("list", "watch"):
        assert check(
            node_graph, verb, "persistentvolumes", namespace="", labels=own_selector
        ).allowed
        assert not check(node_graph, verb, "persistentvolumes", namespace="", labels=others).allowed
    assert check(node_graph, "patch", "persistentvolumes", "pv", namespace="").allowed
    assert not check(node_graph, "patch", "persistentvolumes", "no", namespace="").allowed


def test_pod_watch_requires_the_nodes_own_field_selector() -> None:
    own_selector, others = (fields.parse(f"spec.nodeName={name}") for name in ("n1", "n2"))
    assert check(graph(), "watch", "pods", namespace="", fields=own_selector).allowed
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
            "update",
            "leases",
            "n1",
            {"group": "coordination.k8s.io", "namespace": "kube-node-lease"},
            None,
        ),
        (
            "update",
            "leases",
            "n1",
            {"group": "coordination.k8s.io"},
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
    verdict = check(NodeGraph(), verb, resource, name, **{"namespace": "", **more})
    assert (verdict.allowed, verdict.reason) == (reason is None, reason or "")


STORAGE = "storage.k8s.io"
DRA = "resource.k8s.io"
LEASES = {"group": "coordination.k8s.io", "namespace": "kube-node-lease"}


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("request_line", "more", "expected"),
    [
        ("get secrets/x a", {}, "cannot read subresource"),
        ("get secrets a", {"namespace": ""}, "can only read namespaced object"),
        ("get persistentvolumes/status a", {}, "cannot get subresource"),
        ("patch persistentvolumeclaims/status data", {}, "allowed"),
        ("patch persistentvolumeclaims/status other", {}, "no relationship found"),
        ("delete persistentvolumeclaims/status data", {}, "can only get/update/patch"),
        ("get serviceaccounts robot", {}, "allowed"),
        ("delete serviceaccounts robot", {}, "can only create tokens for individual"),
        ("create serviceaccounts robot", {}, "can only create token subresource"),
        ("list leases", LEASES, "can only get, create, update, patch, or delete a node lease"),
        ("get leases n2", LEASES, "can only access node lease with the same name"),
        ("list csinodes", {"group": STORAGE}, "can only get, create, update, patch, or delete"),
        ("get csinodes/status n1", {"group": STORAGE}, "cannot authorize CSINode subresources"),
        ("get csinodes n2", {"group": STORAGE}, "can only access CSINode with the same name"),
        ("get resourceslices/status a", {"group": DRA}, "cannot authorize ResourceSlice sub"),
        ("create resourceslices", {"group": DRA}, "allowed"),
        ("delete resourceslices a", {"group": DRA}, "no relationship found"),
        ("list resourceslices", {"group": DRA}, "can only list/watch/deletecollection"),
        ("proxy resourceslices", {"group": DRA}, "only the following verbs are allowed"),
        ("delete nodes n2", {}, "refused"),
        ("watch pods p", {}, "allowed"),
        ("create pods/exec p", {}, "refused"),
    ],
)
def test_request_of_a_node_is_decided_with_its_reason(request_line, more, expected) -> None:
    volume = {"name": "v", "persistentVolumeClaim": {"claimName": "data"}}
    node_graph = graph(serviceAccountName="robot", volumes=[volume])
    verdict = check(node_graph, *request_line.split(), **more)
    assert ("allowed" if verdict.allowed else verdict.reason or "refused").startswith(expected)


@pytest.mark.parametrize(
    ("verb", "resource", "more", "is_allowed"),
    [
        ("watch", "clustertrustbundles", {}, True),
        ("create", "clustertrustbundles", {}, False),
        ("create", "podcertificaterequests", {}, True),
        ("get", "podcertificaterequests", {"name": "own"}, True),
        ("get", "podcertificaterequests", {"name": "own", "namespace": "b"}, False),
        ("get", "podcertificaterequests", {"name": "own", "subresource": "status"}, False),
        ("get", "podcertificaterequests", {"name": "other"}, False),
        ("delete", "podcertificaterequests", {"name": "own"}, False),
        ("list", "podcertificaterequests", {}, False),
        ("list", "podcertificaterequests", {"fields": fields.parse("spec.nodeName=n1")}, True),
        ("watch", "podcertificaterequests", {"fields": fields.parse("spec.nodeName=n2")}, False),
    ],
)
def test_access_to_certificates_from_1_37_on(verb, resource, more, is_allowed) -> None:
    node_graph = NodeGraph()
    node_graph.set_owned("podcertificaterequests", "own", "n1", "a")
    node_graph.set_owned("podcertificaterequests", "other", "n2", "a")
    more = {"namespace": "a", **more}
    access = Access(verb=verb, group="certificates.k8s.io", resource=resource, **more)
    assert [
        authorize("n1", access, node_graph, [*of_rules(node_rules(release))], release).allowed
        for release in (DEFAULT, NEWEST)
    ] == [False, is_allowed]
