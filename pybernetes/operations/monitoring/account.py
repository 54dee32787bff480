"""The ServiceAccount of Prometheus: it may read metrics and the list of targets, and no object."""

from pathlib import Path
from typing import Final

from pybernetes.api.core_v1 import ServiceAccount
from pybernetes.api.rbac_v1 import ClusterRole, ClusterRoleBinding
from pybernetes.client.connect import connect
from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery.resource import Json

NAMESPACE: Final = "kube-system"
NAME: Final = "pybernetes-monitoring"
ROLE: Final = "pybernetes:monitoring"
TOKEN_LIFETIME_S: Final = 10 * 365 * 86_400
"""The token lifetime, equal to that of a CA. Deleting the ServiceAccount revokes all tokens."""
RULES: Final[list[Json]] = [
    {"nonResourceURLs": ["/metrics", "/metrics/state", "/metrics/targets"], "verbs": ["get"]},
    {"apiGroups": [""], "resources": ["nodes/metrics"], "verbs": ["get"]},
]


async def issue_token(kubeconfig: Path) -> tuple[str, str]:
    """Return a new token, and when it expires. Raises ApiError, KubeconfigError."""
    async with connect(kubeconfig) as client:
        await _apply_account(client)
        request = {"spec": {"expirationSeconds": TOKEN_LIFETIME_S}}
        issued = await client.create_raw(
            ServiceAccount.resource, request, NAMESPACE, subresource="token", name=NAME
        )
    return issued["status"]["token"], issued["status"]["expirationTimestamp"]


async def _apply_account(client: ObjectsClient) -> None:
    binding = {
        "metadata": {"name": ROLE},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": ROLE},
        "subjects": [{"kind": "ServiceAccount", "namespace": NAMESPACE, "name": NAME}],
    }
    account = {"metadata": {"name": NAME}, "automountServiceAccountToken": False}
    await client.apply(ServiceAccount, account, NAMESPACE, force=True)
    await client.apply(ClusterRole, {"metadata": {"name": ROLE}, "rules": RULES}, force=True)
    await client.apply(ClusterRoleBinding, binding, force=True)
