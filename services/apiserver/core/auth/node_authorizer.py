"""Node authorizer rules: a node's access to its own objects and to those its pods reference.

`_AUTHORIZERS` has a function for each resource that needs one. It returns None to allow the
request, and otherwise the reason for the refusal, which may be empty. The NodeRestriction admission
plugin further limits the writes that are allowed here.

Source: Kubernetes plugin/pkg/auth/authorizer/node/node_authorizer.go. Unlike in Kubernetes, a node
may also watch the local PVs whose directories it hosts, and remove their finalizer. It may also
read the ConfigMaps that describe how fake pods behave.
"""

from collections.abc import Callable, Mapping, Sequence

from pybernetes.contracts import local_volumes, pod_rules
from pybernetes.machinery.releases import DEFAULT, Release

from . import grants
from .grants import Access, Grant, Verdict
from .node_graph import PODS, VOLUMES, NodeGraph
from .pod_references import ACCOUNTS, CLAIMS, CONFIG_MAPS, RESOURCE_CLAIMS, SECRETS

LEASE_NAMESPACE = "kube-node-lease"
_ALLOWED = Verdict(allowed=True)
_NO_REASON = ""
"""The result of an authorizer that refuses a request without giving a reason."""
_READ_VERBS = ("get", "list", "watch")
_UPDATE_VERBS = ("update", "patch")
_OWN_OBJECT_VERBS = ("get", "create", "update", "patch", "delete")


def authorize(
    node: str, access: Access, graph: NodeGraph, rules: Sequence[Grant], release: Release = DEFAULT
) -> Verdict:
    """Authorize a node's request. The RBAC `rules` decide for resources without an authorizer."""
    authorizer = _AUTHORIZERS.get((access.group, access.resource)) if not access.path else None
    # Only this authorizer depends on a feature gate.
    if authorizer is _authorize_pod_certificate and release.disables("PodCertificateRequest"):
        authorizer = None
    if authorizer is not None:
        denial_reason = authorizer(node, access, graph)
    else:
        denial_reason = None if grants.covers(rules, access) else _NO_REASON
    return _ALLOWED if denial_reason is None else Verdict(allowed=False, reason=denial_reason)


def _require_related(node: str, access: Access, graph: NodeGraph) -> str | None:
    if not access.name:
        return "No Object name found"
    if graph.is_related(node, access.resource, access.namespace, access.name):
        return None
    return f"no relationship found between node '{node}' and this object"


def _authorize_namespaced_read(node: str, access: Access, graph: NodeGraph) -> str | None:
    if access.verb not in _READ_VERBS:
        return "can only read resources of this type"
    if access.subresource:
        return "cannot read subresource"
    if not access.namespace:
        return "can only read namespaced object of this type"
    return _require_related(node, access, graph)


def _authorize_config_map(node: str, access: Access, graph: NodeGraph) -> str | None:
    is_read = access.verb in _READ_VERBS and not access.subresource
    if is_read and access.name == pod_rules.CONFIG_MAP:
        return None
    return _authorize_namespaced_read(node, access, graph)


def _authorize_get(node: str, access: Access, graph: NodeGraph) -> str | None:
    if access.verb != "get":
        return "can only get individual resources of this type"
    if access.subresource:
        return "cannot get subresource"
    return _require_related(node, access, graph)


def _authorize_pvc(node: str, access: Access, graph: NodeGraph) -> str | None:
    if access.subresource != "status":
        return _authorize_get(node, access, graph)
    if access.verb not in _UPDATE_VERBS:
        return "can only get/update/patch this type"
    return _require_related(node, access, graph)


def _authorize_pv(node: str, access: Access, graph: NodeGraph) -> str | None:
    if access.verb in ("list", "watch"):
        # Allow it if the label selector limits the request to this node's local PVs.
        for term in access.labels.requirements:
            if (term.key, term.values) == (local_volumes.NODE, (node,)) and term.operator == "=":
                return None
    if access.verb == "patch" and not access.subresource and graph.hosts_volume(node, access.name):
        return None
    return _authorize_get(node, access, graph)


def _authorize_service_account(node: str, access: Access, graph: NodeGraph) -> str | None:
    if access.verb == "get" and not access.subresource:
        return _authorize_namespaced_read(node, access, graph)
    if access.verb != "create" or not access.name:
        return "can only create tokens for individual service accounts"
    if access.subresource != "token":
        return "can only create token subresource of serviceaccount"
    return _require_related(node, access, graph)


def _authorize_lease(node: str, access: Access, graph: NodeGraph) -> str | None:
    if access.verb not in _OWN_OBJECT_VERBS:
        return "can only get, create, update, patch, or delete a node lease"
    if access.namespace != LEASE_NAMESPACE:
        return f'can only access leases in the "{LEASE_NAMESPACE}" system namespace'
    if access.verb != "create" and access.name != node:
        return "can only access node lease with the same name as the requesting node"
    return None


def _authorize_csi_node(node: str, access: Access, graph: NodeGraph) -> str | None:
    if access.verb not in _OWN_OBJECT_VERBS:
        return "can only get, create, update, patch, or delete a CSINode"
    if access.subresource:
        return "cannot authorize CSINode subresources"
    if access.verb != "create" and access.name != node:
        return "can only access CSINode with the same name as the requesting node"
    return None


def _authorize_resource_slice(node: str, access: Access, graph: NodeGraph) -> str | None:
    if access.subresource:
        return "cannot authorize ResourceSlice subresources"
    if access.verb == "create":
        return None
    if access.verb in ("get", "update", "patch", "delete"):
        return _require_related(node, access, graph)
    if access.verb in ("list", "watch", "deletecollection"):
        if access.fields.required("spec.nodeName") == node:
            return None
        return "can only list/watch/deletecollection resourceslices with nodeName field selector"
    return (
        "only the following verbs are allowed for a ResourceSlice: get, watch, list, create, "
        "update, patch, delete, deletecollection"
    )


def _authorize_pod_certificate(node: str, access: Access, graph: NodeGraph) -> str | None:
    if access.subresource:
        return "nodes may not access the status subresource of PodCertificateRequests"
    if access.verb == "get":
        return _require_related(node, access, graph)
    if access.verb in ("list", "watch"):
        if access.fields.required("spec.nodeName") == node:
            return None
        return "can only list/watch podcertificaterequests with nodeName field selector"
    if access.verb == "create":
        return None
    return f"nodes may not {access.verb} podcertificaterequests"


def _authorize_node(node: str, access: Access, graph: NodeGraph) -> str | None:
    if access.subresource:
        is_status_update = access.subresource == "status" and access.verb in _UPDATE_VERBS
        return None if is_status_update else _NO_REASON
    if access.verb in ("create", *_UPDATE_VERBS):
        return None
    if access.verb not in _READ_VERBS:
        return _NO_REASON
    if access.name == node:
        return None
    if not access.name:
        return f"node '{node}' cannot read all nodes, only its own Node object"
    return f"node '{node}' cannot read '{access.name}', only its own Node object"


def _authorize_pod(node: str, access: Access, graph: NodeGraph) -> str | None:
    match access.subresource, access.verb:
        case "", "get":
            return _authorize_get(node, access, graph)
        case "", "list" | "watch":
            if access.fields.required("spec.nodeName") == node:
                return None
            if access.name:
                return _require_related(node, access, graph)
            return "can only list/watch pods with spec.nodeName field selector"
        case ("", "create" | "delete") | ("status", "update" | "patch") | ("eviction", "create"):
            return None
    return _NO_REASON


_AUTHORIZERS: Mapping[tuple[str, str], Callable[[str, Access, NodeGraph], str | None]] = {
    ("", SECRETS): _authorize_namespaced_read,
    ("", CONFIG_MAPS): _authorize_config_map,
    ("", CLAIMS): _authorize_pvc,
    ("", VOLUMES): _authorize_pv,
    ("", ACCOUNTS): _authorize_service_account,
    ("", "nodes"): _authorize_node,
    ("", PODS): _authorize_pod,
    ("resource.k8s.io", RESOURCE_CLAIMS): _authorize_get,
    ("resource.k8s.io", "resourceslices"): _authorize_resource_slice,
    ("storage.k8s.io", "volumeattachments"): _authorize_get,
    ("storage.k8s.io", "csinodes"): _authorize_csi_node,
    ("certificates.k8s.io", "podcertificaterequests"): _authorize_pod_certificate,
    ("coordination.k8s.io", "leases"): _authorize_lease,
}
"""The authorizer for each API group and resource."""
