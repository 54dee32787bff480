"""NodeRestriction: a node may write only its own objects."""

from typing import Any

import pytest

from pybernetes.services.apiserver.core.auth.node_restriction import (
    RULES,
    NodeWrite,
    foreign_audience,
)
from tests.support.certificate_requests import request_tree

MIRROR = {"kubernetes.io/config.mirror": "x"}
OWNER = {"apiVersion": "v1", "kind": "Node", "name": "n1", "uid": "7", "controller": True}


def check_write(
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
    write = NodeWrite("n1", verb, name, namespace, new, old, pod, "7")
    return RULES[group, plural, subresource](write)


def mirror(owner: dict[str, Any] = OWNER, **spec: Any) -> dict[str, Any]:
    metadata = {"name": "p", "annotations": MIRROR, "ownerReferences": [owner]}
    return {"metadata": metadata, "spec": {"nodeName": "n1", **spec}}


def test_node_can_create_only_its_own_mirror_pods() -> None:
    assert check_write("pods", "create", mirror()) is None
    assert check_write("pods", "create", {"metadata": {}, "spec": {"nodeName": "n1"}}) == (
        'pod does not have "kubernetes.io/config.mirror" annotation, node "n1" can only create '
        "mirror pods"
    )
    assert check_write("pods", "create", mirror(nodeName="n2")) == (
        'node "n1" can only create pods with spec.nodeName set to itself'
    )
    assert check_write("pods", "create", mirror({**OWNER, "uid": "8"})) == (
        "node n1 UID mismatch: expected 8 got 7"
    )
    secret = {"name": "v", "secret": {"secretName": "x"}}
    assert check_write("pods", "create", mirror(volumes=[secret])) == (
        'node "n1" can not create pods that reference secrets'
    )


def test_node_can_update_status_of_its_own_pods_but_not_labels() -> None:
    local_pod, remote_pod = ({"metadata": {}, "spec": {"nodeName": name}} for name in ("n1", "n2"))
    assert check_write("pods/status", "update", local_pod, local_pod) is None
    assert check_write("pods/status", "update", remote_pod, remote_pod) == (
        'node "n1" can only update pod status for pods with spec.nodeName set to itself'
    )
    relabelled = {**local_pod, "metadata": {"labels": {"app": "web"}}}
    assert check_write("pods/status", "update", relabelled, local_pod) == (
        'node "n1" cannot update labels through pod status'
    )
    assert check_write("pods/eviction", "create", {}, pod=local_pod) is None
    assert check_write("pods/eviction", "create", {}, pod=remote_pod)
    assert check_write("pods", "delete", old=remote_pod)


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
def test_node_cannot_set_restricted_labels(label: str, is_own: bool) -> None:
    old = {"metadata": {"name": "n1"}, "spec": {}}
    new = {"metadata": {"name": "n1", "labels": {label: "x"}}, "spec": {}}
    assert check_write("nodes", "update", new, old, name="n1") == (
        None if is_own else f"is not allowed to modify labels: {label}"
    )


def test_node_cannot_change_its_taints_or_other_nodes() -> None:
    old: dict[str, Any] = {"metadata": {"name": "n1"}, "spec": {}}
    new = {**old, "spec": {"taints": [{"key": "x"}]}}
    assert check_write("nodes", "update", new, old, name="n1") == (
        'node "n1" is not allowed to modify taints'
    )
    assert check_write("nodes/status", "update", old, old, name="n2") == (
        'node "n1" is not allowed to modify node "n2"'
    )


def test_node_can_request_tokens_only_for_its_own_pods() -> None:
    source = {"serviceAccountToken": {"audience": "vault"}}
    volumes = [{"name": "v", "projected": {"sources": [source]}}]
    pod = {"metadata": {"uid": "3"}, "spec": {"nodeName": "n1", "volumes": volumes}}
    bound = {"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "3"}
    request: dict[str, Any] = {"spec": {"boundObjectRef": bound, "audiences": ["vault"]}}
    assert check_write("serviceaccounts/token", "create", request, pod=pod) is None
    assert check_write("serviceaccounts/token", "create", {"spec": {}}, pod=pod) == (
        "node requested token not bound to a pod"
    )
    remote_pod = {**pod, "spec": {"nodeName": "n2"}}
    assert check_write("serviceaccounts/token", "create", request, pod=remote_pod) == (
        "node requested token bound to a pod scheduled on a different node"
    )
    assert foreign_audience(NodeWrite("n1", "create", "", "a", request, None, pod)) is None
    request["spec"]["audiences"] = ["bank"]
    assert foreign_audience(NodeWrite("n1", "create", "", "a", request, None, pod)) == "bank"


def test_node_can_report_a_copy_but_not_request_one() -> None:
    def volume(**annotations: str) -> dict[str, Any]:
        prefixed = {f"pybernetes.io/copy-{key}": value for key, value in annotations.items()}
        return {"metadata": {"name": "pv", "annotations": prefixed}}

    pending = volume(**{"from": "a"})
    for new in (volume(), volume(error="full", **{"from": "a"})):
        assert check_write("persistentvolumes", "update", new, pending) is None
    for new in (volume(**{"from": "b"}), volume(other="x")):
        assert "may only" in (check_write("persistentvolumes", "update", new, pending) or "")


def test_mirror_pod_may_have_a_projected_volume_without_sources() -> None:
    assert check_write("pods", "create", mirror(volumes=[{"name": "v", "projected": {}}])) is None


@pytest.mark.parametrize("signer", ["kubelet-serving", "kube-apiserver-client-kubelet"])
def test_node_can_request_kubelet_certificates_only_for_itself(signer: str) -> None:
    def check(user: str, signer: str) -> str | None:
        csr = request_tree(user, "system:nodes", signer=signer)
        return check_write("certificatesigningrequests", "create", csr, group="certificates.k8s.io")

    assert check("system:node:n1", signer) is None
    assert check("system:node:n2", signer) == "can only create a node CSR with CN=system:node:n1"
    assert check("system:node:n2", "kube-apiserver-client") is None


def with_volume(**source: Any) -> dict[str, Any]:
    return mirror(volumes=[{"name": "v", **source}])


def token_request(**bound: str) -> dict[str, Any]:
    return {"spec": {"boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": "p", **bound}}}


TWO_OWNERS = {**mirror(), "metadata": {"annotations": MIRROR, "ownerReferences": [OWNER] * 2}}
CLAIMED = {**mirror(), "status": {"resourceClaimStatuses": [{"name": "a"}]}}
SOURCE = {"spec": {"configSource": {}}}
ROLE = {"metadata": {"labels": {"node-role.kubernetes.io/a": ""}}}


@pytest.mark.parametrize(
    ("request_line", "new", "old", "expected"),
    [
        ("pods update", mirror(), mirror(), "can only create and delete mirror pods"),
        ("pods create", TWO_OWNERS, None, "a single owner reference set to itself"),
        ("pods create", mirror({**OWNER, "name": "n2"}), None, "an owner reference set to itself"),
        ("pods create", mirror({**OWNER, "controller": False}), None, "a controller owner"),
        ("pods create", mirror({**OWNER, "blockOwnerDeletion": True}), None, "must not set block"),
        ("pods create", mirror(resourceClaims=[{"name": "a"}]), None, "reference resourceclaims"),
        ("pods create", with_volume(persistentVolumeClaim={}), None, "persistentvolumeclaims"),
        ("pods create", with_volume(ephemeral={}), None, "(via ephemeral volumes)"),
        ("pods create", with_volume(csi={}), None, "(via CSI volumes)"),
        ("pods create", with_volume(glusterfs={}), None, "(via glusterFS volumes)"),
        ("pods create", with_volume(projected={"sources": [{"downwardAPI": {}}]}), None, "allowed"),
        ("pods create", with_volume(projected={"sources": [{"podCertificate": {}}]}), None, "podc"),
        ("pods create", with_volume(projected={"sources": [{"other": {}}]}), None, "(via"),
        ("pods/status update", CLAIMED, mirror(), "cannot update resource claim"),
        ("nodes delete", None, {}, "allowed"),
        ("nodes create", SOURCE, None, "with a non-nil configSource"),
        ("nodes create", ROLE, None, "the following labels: node-role.kubernetes.io/a"),
        ("nodes update", SOURCE, {}, "to update configSource"),
        ("nodes update", mirror(), {}, "to modify ownerReferences"),
        ("persistentvolumeclaims/status update", {"status": {"capacity": {}}}, {}, "allowed"),
        ("persistentvolumeclaims/status update", {"status": {"phase": "Lost"}}, {}, "other than"),
        ("serviceaccounts/token create", token_request(), None, "a pod binding without a uid"),
        ("serviceaccounts/token create", token_request(uid="1"), None, "does not match the UID"),
        ("leases update coordination.k8s.io", {}, {}, 'in the "kube-node-lease" system namespace'),
        ("resourceslices create resource.k8s.io", mirror(), None, "allowed"),
        ("resourceslices delete resource.k8s.io", None, mirror(nodeName="n2"), "the same NodeName"),
    ],
)
def test_write_of_a_node_is_refused_with_its_reason(request_line, new, old, expected) -> None:
    resource, verb, group = [*request_line.split(), ""][:3]
    assert expected in (check_write(resource, verb, new, old, group=group, name="n1") or "allowed")
