"""Kubeconfigs for programs under test, scoped to a namespace or a ServiceAccount."""

from pathlib import Path
from typing import Any

from pybernetes.client.objects import ObjectsClient
from pybernetes.component import yaml_text
from pybernetes.formats import yaml_values
from pybernetes.machinery.resource import Json, Resource
from pybernetes.rules.service_accounts import groups_of, user_of

FIELD_MANAGER = "pybernetes-pytest"
"""The field manager that the `pyb` pytest fixture and scenario files share.

So each can apply objects that the other has created, without a conflict.
"""
TOKEN_S = 24 * 3600

_ACCOUNTS = Resource("", "v1", "ServiceAccount", "serviceaccounts", namespaced=True)


def in_namespace(kubeconfig: Path, directory: Path, namespace: str) -> Path:
    """Return a copy of a kubeconfig with another current namespace."""
    path = directory / f"{namespace}.kubeconfig"
    if path.exists():
        return path
    return _derive_kubeconfig(kubeconfig, path, namespace, user=None)


async def of_service_account(
    kubeconfig: Path,
    directory: Path,
    ca_dir: Path | None,
    client: ObjectsClient,
    name: str,
    namespace: str,
) -> Path:
    """Return a kubeconfig that authenticates as a ServiceAccount, in its namespace.

    It has a client certificate if the cluster's CA directory (`ca_dir`) is available, since that
    works for both REST and gRPC. Otherwise it has a token.
    """
    path = directory / f"{namespace}.{name}.kubeconfig"
    if path.exists():
        return path
    if ca_dir is not None:
        user = _certificate_user(ca_dir, directory, name, namespace)
    else:
        request = {"spec": {"expirationSeconds": TOKEN_S}}
        response = await client.create_raw(
            _ACCOUNTS, request, namespace, subresource="token", name=name
        )
        user = {"token": response["status"]["token"]}
    return _derive_kubeconfig(kubeconfig, path, namespace, user)


async def of_operator(
    kubeconfig: Path,
    directory: Path,
    ca_dir: Path | None,
    client: ObjectsClient,
    service_account: str,
    namespace: str,
) -> Path:
    """Return a kubeconfig for `service_account`, which is `NAME` or `NAMESPACE/NAME`.

    If that is empty, it has the administrator's credentials. Raises ValueError if the
    ServiceAccount does not exist.
    """
    if not service_account:
        return in_namespace(kubeconfig, directory, namespace)
    own_namespace, _, name = service_account.rpartition("/")
    namespace = own_namespace or namespace
    accounts = await client.list_raw(_ACCOUNTS, namespace)
    names = [account["metadata"]["name"] for account in accounts]
    if name not in names:
        raise ValueError(
            f'service_account: there is no ServiceAccount "{name}" in namespace {namespace},'
            f" which has: {', '.join(names) or 'none'}. Name another namespace as NAMESPACE/NAME"
        )
    return await of_service_account(kubeconfig, directory, ca_dir, client, name, namespace)


def _certificate_user(ca_dir: Path, directory: Path, name: str, namespace: str) -> Json:
    """Issue a client certificate for a ServiceAccount, and return it as a kubeconfig's user."""
    from pybernetes.cluster.pki.issuer import issue, make_ca  # slow to import

    files = issue(
        authority=make_ca(ca_dir),  # loads the existing CA
        name=user_of(namespace, name),
        organizations=groups_of(namespace),
        sans=(),
        directory=directory,
        file_name=f"{namespace}.{name}",
    )
    return {"client-certificate": str(files.cert), "client-key": str(files.key)}


def _derive_kubeconfig(kubeconfig: Path, path: Path, namespace: str, user: Json | None) -> Path:
    """Copy a kubeconfig to `path`, with another namespace and, unless None, another user."""
    tree: Any = yaml_text.read(kubeconfig, strict=False)
    (context,) = (entry for entry in tree["contexts"] if entry["name"] == tree["current-context"])
    context["context"]["namespace"] = namespace
    if user is not None:
        tree["users"] = [{"name": context["context"]["user"], "user": user}]
    path.touch(mode=0o600)
    path.write_text(yaml_values.dump(tree), "utf-8")
    return path
