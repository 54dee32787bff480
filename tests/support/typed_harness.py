"""An API server with REST and typed gRPC clients, for the tests of the typed services."""

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from pybernetes.machinery.releases import NEWEST
from tests.support.api_session import ApiSession
from tests.support.apiserver_process import (
    ADMIN,
    ApiServerProcess,
)
from tests.support.identity_provider import IdentityProvider, identity_provider
from tests.support.typed_client import TypedClient, secure_channel

MAPS = "core.v1.ConfigMaps"
DEPLOYMENTS = "apps.v1.Deployments"
CUSTOM = "rpc.v1.CustomResources"
SCOPE = {"namespace": "default"}
POLICY = {
    "kind": "Policy",
    "apiVersion": "audit.k8s.io/v1",
    "omitStages": ["RequestReceived"],
    "rules": [{"level": "Request", "namespaces": ["parity"]}],
}


class Harness:
    """An API server with OIDC, an audit log and API Priority and Fairness."""

    def __init__(self, server: ApiServerProcess, provider: IdentityProvider) -> None:
        self.server = server
        self.provider = provider
        self.rest = ApiSession(server)
        target = (f"127.0.0.1:{server.port}", server.certificates[ADMIN])
        self.admin = TypedClient(secure_channel(*target))
        self.plain = TypedClient(secure_channel(*target, with_certificate=False), self.admin.pool)

    def close(self) -> None:
        for each in (self.rest, self.admin.channel, self.plain.channel):
            each.close()


@contextmanager
def running_harness(directory: Path) -> Iterator[Harness]:
    """Start the API server, which audits the namespace `parity` into the file `log`."""
    server = ApiServerProcess(directory, "pybernetes")
    (directory / "policy.json").write_text(json.dumps(POLICY))
    files = server.certificates["kube-apiserver"]
    with identity_provider(files) as provider, closing(Harness(server, provider)) as instance:
        server.flags = (
            *(f"--audit-policy-file={directory}/policy.json", f"--audit-log-path={directory}/log"),
            *(f"--oidc-issuer-url={provider.url}", f"--oidc-ca-file={files.ca}"),
            *("--oidc-client-id=kubernetes", "--oidc-username-prefix=-"),
            *("--enable-priority-and-fairness", f"--emulated-version={NEWEST.name}"),
        )
        with server.running():
            yield instance


def token_of(harness: Harness, namespace: str, role: str) -> str:
    """Create a ServiceAccount with a ClusterRole; return its token."""
    ref = {"namespace": namespace, "name": "robot"}
    harness.admin("core.v1.ServiceAccounts/Create", {"metadata": ref})
    bind(harness, role, {"kind": "ServiceAccount", **ref})
    response = harness.admin("core.v1.ServiceAccounts/CreateToken", {"metadata": ref})
    return str(response.status.token)


def bind(harness: Harness, role: str, subject: dict[str, str]) -> None:
    binding = {"metadata": {"generateName": "typed-"}, "subjects": [subject]}
    binding["roleRef"] = {"kind": "ClusterRole", "name": role}
    harness.admin("rbac.v1.ClusterRoleBindings/Create", binding)
