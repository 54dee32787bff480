"""Node authorizer rules: a node's access to its own objects and to those its pods reference.

Source: Kubernetes plugin/pkg/auth/authorizer/node/node_authorizer.go. Differs: a node may watch the
local PVs whose directories it hosts, and remove their finalizer; and it may read the
ConfigMaps with the rules for fake pods.
"""

from collections.abc import Callable, Mapping, Sequence

from pybernetes.contracts import local_volumes, pod_rules
from pybernetes.machinery.releases import DEFAULT, Release

from . import grants
from .grants import Access, Grant, Verdict
from .node_graph import PODS, VOLUMES, NodeGraph
from .pod_references import ACCOUNTS, CLAIMS, CONFIG_MAPS, RESOURCE_CLAIMS, SECRETS

LEASE_NAMESPACE = "kube-node-lease"
_ALLOWED = Verdict(True)
_UPDATE_VERBS = ("update", "patch")
_OWN_OBJECT_VERBS = ("get", "create", "update", "patch", "delete")


def authorize(
    node: str, access: Access, graph: NodeGraph, rules: Sequence[Grant], release: Release = DEFAULT
) -> Verdict:
    """Authorize a node's request; `rules` are the static rules that apply to every node."""
    rule = _RULES.get((access.group, access.resource)) if not access.path else None
    if rule is _pod_certificate and release.disables("PodCertificateRequest"):
        rule = None
    if rule is not None:
        denial_reason = rule(node, access, graph)
    else:
        denial_reason = None if grants.covers(rules, access) else ""
    return _ALLOWED if denial_reason is None else Verdict(False, denial_reason)


def _related(node: str, access: Access, graph: NodeGraph) -> str | None:
    if not access.name:
        return "No Object name found"
    if graph.is_related(node, access.resource, access.namespace, access.name):
        return None
    return f"no relationship found between node '{node}' and this object"


def _read(node: str, access: Access, graph: NodeGraph) -> str | None:
    if access.verb not in ("get", "list", "watch"):
        return "can only read resources of this type"
    if access.subresource:
        return "cannot read subresource"
    if not access.namespace:
        return "can only read namespaced object of this type"
    return _related(node, access, graph)


def _config_map(node: str, access: Access, graph: NodeGraph) -> str | None:
    is_read = access.verb in ("get", "list", "watch") and not access.subresource
    return None if is_read and access.name == pod_rules.CONFIG_MAP else _read(node, access, graph)


def _get(node: str, access: Access, graph: NodeGraph) -> str | None:
    if access.verb != "get":
        return "can only get individual resources of this type"
    if access.subresource:
        return "cannot get subresource"
    return _related(node, access, graph)


def _pvc(node: str, access: Access, graph: NodeGraph) -> str | None:
    if access.subresource != "status":
        return _get(node, access, graph)
    if access.verb not in _UPDATE_VERBS:
        return "can only get/update/patch this type"
    return _related(node, access, graph)


def _volume(node: str, access: Access, graph: NodeGraph) -> str | None:
    if access.verb in ("list", "watch"):
        for term in access.labels.requirements:
            if (term.key, term.values) == (local_volumes.NODE, (node,)) and term.operator == "=":
                return None
    if access.verb == "patch" and not access.subresource and graph.hosts_volume(node, access.name):
        return None
    return _get(node, access, graph)


def _account(node: str, access: Access, graph: NodeGraph) -> str | None:
    if access.verb == "get" and not access.subresource:
        return _read(node, access, graph)
    if access.verb != "create" or not access.name:
        return "can only create tokens for individual service accounts"
    if access.subresource != "token":
        return "can only create token subresource of serviceaccount"
    return _related(node, access, graph)


def _lease(node: str, access: Access, graph: NodeGraph) -> str | None:
    if access.verb not in _OWN_OBJECT_VERBS:
        return "can only get, create, update, patch, or delete a node lease"
    if access.namespace != LEASE_NAMESPACE:
        return f'can only access leases in the "{LEASE_NAMESPACE}" system namespace'
    if access.verb != "create" and access.name != node:
        return "can only access node lease with the same name as the requesting node"
    return None


def _csi_node(node: str, access: Access, graph: NodeGraph) -> str | None:
    if access.verb not in _OWN_OBJECT_VERBS:
        return "can only get, create, update, patch, or delete a CSINode"
    if access.subresource:
        return "cannot authorize CSINode subresources"
    if access.verb != "create" and access.name != node:
        return "can only access CSINode with the same name as the requesting node"
    return None


def _slice(node: str, access: Access, graph: NodeGraph) -> str | None:
    if access.subresource:
        return "cannot authorize ResourceSlice subresources"
    if access.verb == "create":
        return None
    if access.verb in ("get", "update", "patch", "delete"):
        return _related(node, access, graph)
    if access.verb in ("list", "watch", "deletecollection"):
        if access.fields.required("spec.nodeName") == node:
            return None
        return "can only list/watch/deletecollection resourceslices with nodeName field selector"
    return (
        "only the following verbs are allowed for a ResourceSlice: get, watch, list, create, "
        "update, patch, delete, deletecollection"
    )


def _pod_certificate(node: str, access: Access, graph: NodeGraph) -> str | None:
    if access.subresource:
        return "nodes may not access the status subresource of PodCertificateRequests"
    if access.verb == "get":
        return _related(node, access, graph)
    if access.verb in ("list", "watch"):
        if access.fields.required("spec.nodeName") == node:
            return None
        return "can only list/watch podcertificaterequests with nodeName field selector"
    if access.verb == "create":
        return None
    return f"nodes may not {access.verb} podcertificaterequests"


def _node(node: str, access: Access, graph: NodeGraph) -> str | None:
    if access.subresource:
        return None if access.subresource == "status" and access.verb in _UPDATE_VERBS else ""
    if access.verb in ("create", *_UPDATE_VERBS) or access.name == node:
        return None if access.verb in ("create", "get", "list", "watch", *_UPDATE_VERBS) else ""
    if access.verb not in ("get", "list", "watch"):
        return ""
    if not access.name:
        return f"node '{node}' cannot read all nodes, only its own Node object"
    return f"node '{node}' cannot read '{access.name}', only its own Node object"


def _pod(node: str, access: Access, graph: NodeGraph) -> str | None:
    match access.subresource, access.verb:
        case "", "get":
            return _get(node, access, graph)
        case "", "list" | "watch":
            if access.fields.required("spec.nodeName") == node:
                return None
            if access.name:
                return _related(node, access, graph)
            return "can only list/watch pods with spec.nodeName field selector"
        case ("", "create" | "delete") | ("status", "update" | "patch") | ("eviction", "create"):
            return None
    return ""


_RULES: Mapping[tuple[str, str], Callable[[str, Access, NodeGraph], str | None]] = {
    ("", SECRETS): _read,
    ("", CONFIG_MAPS): _config_map,
    ("", CLAIMS): _pvc,
    ("", VOLUMES): _volume,
    ("", ACCOUNTS): _account,
    ("", "nodes"): _node,
    ("", PODS): _pod,
    ("resource.k8s.io", RESOURCE_CLAIMS): _get,
    ("resource.k8s.io", "resourceslices"): _slice,
    ("storage.k8s.io", "volumeattachments"): _get,
    ("storage.k8s.io", "csinodes"): _csi_node,
    ("certificates.k8s.io", "podcertificaterequests"): _pod_certificate,
    ("coordination.k8s.io", "leases"): _lease,
}
"""The authorization rules; each returns the reason for denial, or None to allow."""
