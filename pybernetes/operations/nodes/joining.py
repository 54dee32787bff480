"""Joining nodes: bootstrap tokens and their RBAC permissions.

The bindings have the names that the Kubernetes documentation uses.
Source: https://kubernetes.io/docs/reference/access-authn-authz/kubelet-tls-bootstrapping/
"""

import ipaddress
import secrets
import string
from base64 import b64decode
from collections.abc import Container, Mapping
from contextlib import suppress
from datetime import timedelta
from typing import Final

from pybernetes.api.core_v1 import Node, Secret
from pybernetes.api.rbac_v1 import ClusterRole, ClusterRoleBinding
from pybernetes.client.connect import connect
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster import kubeconfig
from pybernetes.cluster.node_timeouts import HEARTBEAT_S
from pybernetes.cluster.pki import certificates
from pybernetes.cluster.settings import SETTINGS, flag_of, non_default_values
from pybernetes.cluster.spec import NODES_MAX, ClusterError, ClusterSpec
from pybernetes.component.clock import SystemClock
from pybernetes.contracts.signers import PROXY_RENEWAL, PROXY_USER
from pybernetes.machinery import timestamps, well_known
from pybernetes.machinery.errors import AlreadyExists
from pybernetes.machinery.resource import Json

TOKEN_TTL: Final = timedelta(days=1)
TOKEN_ID_CHARACTERS: Final = 6
TOKEN_SECRET_CHARACTERS: Final = 16
ALPHABET: Final = string.ascii_lowercase + string.digits
NAMESPACE: Final = "kube-system"
POD_CIDR_KEY: Final = "pybernetes.io-pod-cidr"
"""The key in a token's Secret with the pod CIDR that is reserved for the joining node."""
SUBNET_COUNT: Final = 256
"""The number of /24 subnets in the pod network; each node has one."""
PORT: Final = 10250
"""The port on which a joining node's agent listens."""
BOOTSTRAPPERS: Final = "system:bootstrappers"
BINDINGS: Final = {
    "create-csrs-for-bootstrapping": ("system:node-bootstrapper", BOOTSTRAPPERS),
    "auto-approve-csrs-for-group": (
        "system:certificates.k8s.io:certificatesigningrequests:nodeclient",
        BOOTSTRAPPERS,
    ),
    "auto-approve-renewals-for-nodes": (
        "system:certificates.k8s.io:certificatesigningrequests:selfnodeclient",
        "system:nodes",
    ),
}
"""The role and the group of each ClusterRoleBinding that TLS bootstrapping needs, by name."""
PROXY_LABEL: Final = "pybernetes.io/proxy"
"""The label on the ClusterRoleBindings of a joined machine's proxy.

Its value is the ID of the machine's bootstrap token, or the ID of the machine.
"""
PROXY_RENEWER: Final = "pybernetes:proxy-certificate-renewer"
PROXY_ROLES: Final = ("system:node-proxier", "system:auth-delegator")


async def create_bootstrap_kubeconfig(spec: ClusterSpec) -> str:
    """Create a bootstrap token and its RBAC bindings; return the kubeconfig for one new node.

    The kubeconfig also has the node's addresses. Raises ApiError, ClusterError.
    """
    token_id = random_text(TOKEN_ID_CHARACTERS)
    secret = random_text(TOKEN_SECRET_CHARACTERS)
    async with connect(spec.kubeconfig) as client:
        for name, (role, group) in BINDINGS.items():
            with suppress(AlreadyExists):
                await client.create(ClusterRoleBinding, _binding(name, role, group))
        nodes = await client.list(Node)
        token_secrets = await client.list(Secret, NAMESPACE)
        reserved_cidrs = [
            b64decode(token.data.get(POD_CIDR_KEY, "")).decode() for token in token_secrets.items
        ]
        pod_cidr = free_cidr(spec, {*reserved_cidrs, *(node.spec.pod_cidr for node in nodes.items)})
        data = {
            "token-id": token_id,
            "token-secret": secret,
            "expiration": timestamps.format(SystemClock().now() + TOKEN_TTL),
            "usage-bootstrap-authentication": "true",
            POD_CIDR_KEY: pod_cidr,
        }
        metadata = {"name": f"bootstrap-token-{token_id}"}
        tree = {"metadata": metadata, "type": well_known.BOOTSTRAP_TOKEN_SECRET, "stringData": data}
        await client.create(Secret, tree, NAMESPACE)
        await authorize_proxy(client, token_id, can_renew=True)
    certificates.require_cas(spec, is_running=True)
    return kubeconfig.for_node(spec, f"{token_id}.{secret}", node_settings(spec, pod_cidr))


async def authorize_proxy(client: ObjectsClient, id: str, *, can_renew: bool) -> None:
    """Bind one machine's proxy to its roles. Without these bindings, its certificate is useless.

    `id` ends the proxy's user name, `system:kube-proxy:ID`. With `can_renew`, the proxy may also
    request a new certificate for itself.
    """
    if can_renew:
        csrs = "certificatesigningrequests"
        verbs = {csrs: ["create", "get", "watch"], f"{csrs}/{PROXY_RENEWAL}": ["create"]}
        rules = [
            {"apiGroups": ["certificates.k8s.io"], "resources": [resource], "verbs": allowed}
            for resource, allowed in verbs.items()
        ]
        with suppress(AlreadyExists):
            await client.create(ClusterRole, {"metadata": {"name": PROXY_RENEWER}, "rules": rules})
    roles = (*PROXY_ROLES, PROXY_RENEWER) if can_renew else PROXY_ROLES
    for role in roles:
        tree = _binding(f"{role}:{id}", role, PROXY_USER + id, kind="User")
        tree["metadata"]["labels"] = {PROXY_LABEL: id}
        with suppress(AlreadyExists):
            await client.create(ClusterRoleBinding, tree)


def free_cidr(spec: ClusterSpec, used_cidrs: Container[str]) -> str:
    """Return an unused /24 of the pod network. Raises ClusterError if all are taken.

    The subnets up to number `NODES_MAX` are left to the nodes that `pybernetes up` starts.
    """
    for number in range(NODES_MAX + 1, SUBNET_COUNT):
        if spec.subnet(number) not in used_cidrs:
            return spec.subnet(number)
    raise ClusterError(f"no pod CIDR is left for another node in {spec.pod_cidr}")


def node_settings(spec: ClusterSpec, pod_cidr: str) -> Mapping[str, str]:
    """Return the flags for a node agent that joins this cluster."""
    address = str(ipaddress.ip_network(pod_cidr)[1])  # a node has its subnet's first address
    # The user's cluster settings that also apply to a joining node.
    declared_flags = {
        flag_of(name).removeprefix("--"): str(value)
        for name, value in non_default_values(spec).items()
        if SETTINGS[name].is_in_bootstrap_kubeconfig
    }
    return {
        "node-ip": address,
        "listen": f"{address}:{PORT}",
        "pod-cidr": pod_cidr,
        "cluster-cidr": spec.pod_cidr,
        "service-cidr": spec.service_cidr,
        "dns-address": spec.dns_address,
        "cluster-domain": spec.cluster_domain,
        "bridge": spec.bridge,
        **declared_flags,
        **_root_flags(spec),
        "heartbeat-s": str(HEARTBEAT_S),
        **spec.release_settings,
    }


def _root_flags(spec: ClusterSpec) -> dict[str, str]:
    """Return the flags that give a node on this machine the file system of the other nodes."""
    if not ipaddress.ip_address(spec.api_address).is_loopback:  # it may be another machine
        return {}
    mounts = {"extra-mounts": spec.mounts} if spec.mounts else {}
    return {"own-root": "true", **mounts}


def _binding(name: str, role: str, subject: str, kind: str = "Group") -> Json:
    rbac = "rbac.authorization.k8s.io"
    return {
        "metadata": {"name": name},
        "roleRef": {"apiGroup": rbac, "kind": "ClusterRole", "name": role},
        "subjects": [{"apiGroup": rbac, "kind": kind, "name": subject}],
    }


def random_text(length: int) -> str:
    """Return a random token ID or secret."""
    return "".join(secrets.choice(ALPHABET) for _ in range(length))
