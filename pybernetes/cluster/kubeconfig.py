"""Writes the kubeconfigs for kubectl, client libraries and joining nodes.

`pybernetes up` calls `write` during startup. To keep that fast, the client package is imported only
by the functions that need it.
"""

import base64
from collections.abc import Mapping
from datetime import timedelta
from pathlib import Path

from pybernetes.contracts.signers import PROXY_HOSTS, PROXY_USER
from pybernetes.formats import yaml_values
from pybernetes.linux.files import replace_file
from pybernetes.linux.temporary import temporary_directory
from pybernetes.machinery.resource import Json

from .pki import phases, rotation_state
from .spec import ClusterSpec


def render(spec: ClusterSpec) -> str:
    """Return the administrator's kubeconfig, with embedded certificates."""
    return yaml_values.dump(admin_tree(spec))


def admin_tree(spec: ClusterSpec) -> Json:
    """Return the administrator's kubeconfig as a JSON tree."""
    return _kubeconfig_tree(
        spec, spec.context, _user_credentials(spec.pki / "admin.crt", spec.pki / "admin.key")
    )


def write(spec: ClusterSpec) -> None:
    """Replace the administrator's kubeconfig. Raises OSError."""
    replace_file(spec.kubeconfig, render(spec).encode())


def renew(spec: ClusterSpec) -> None:
    """Update the certificate and CAs in the administrator's kubeconfig; a user's edits stay."""
    from pybernetes.client.kubeconfig import KubeconfigError, replace_certificate

    cert, key = ((spec.pki / name).read_bytes() for name in ("admin.crt", "admin.key"))
    try:
        replace_certificate(spec.kubeconfig, spec.context, cert, key, _trusted_cas(spec))
    except KubeconfigError:  # the file was deleted or damaged, or lacks the user
        write(spec)


def for_node(spec: ClusterSpec, token: str, settings: Mapping[str, str]) -> str:
    """Return the kubeconfig with which a new node's agent and its proxy join the cluster.

    The agent uses the bootstrap `token`, "ID.SECRET". The proxy gets a new certificate, whose user
    name ends with that ID. `settings` are the flags for the agent and the proxy, and are stored as
    an extension of the cluster's entry.

    Call `certificates.require_cas` first, because `make_ca` silently creates a CA if it finds none
    to load.
    """
    from pybernetes.client.kubeconfig import NODE_SETTINGS, PROXY

    tree = _kubeconfig_tree(spec, "tls-bootstrap-token-user", {"token": token})
    extension = {"name": NODE_SETTINGS, "extension": dict(settings)}
    tree["clusters"][0]["cluster"]["extensions"] = [extension]
    token_id, _, _secret = token.partition(".")
    proxy = {"name": PROXY, "user": _proxy_certificate(spec, token_id)}
    tree["users"].append(proxy)
    tree["contexts"].append({"name": PROXY, "context": {"cluster": spec.context, "user": PROXY}})
    return yaml_values.dump(tree)


def _proxy_certificate(spec: ClusterSpec, token_id: str) -> dict[str, str]:
    from .pki.issuer import issue, make_ca  # slow to import

    lifetime = timedelta(seconds=spec.certificate_lifetime_s)
    with temporary_directory(prefix="pybernetes-token-") as directory:
        name = PROXY_USER + token_id
        files = issue(
            make_ca(spec.pki),
            name,
            organizations=(),
            sans=PROXY_HOSTS,
            directory=directory,
            lifetime=lifetime,
        )
        return _user_credentials(files.cert, files.key)


def _user_credentials(cert: Path, key: Path) -> dict[str, str]:
    return {"client-certificate-data": _base64(cert), "client-key-data": _base64(key)}


def _kubeconfig_tree(spec: ClusterSpec, name: str, user: Mapping[str, str]) -> Json:
    cluster = {
        "server": f"https://{spec.api_address}:{spec.api_port}",
        "certificate-authority-data": base64.b64encode(_trusted_cas(spec)).decode(),
    }
    return {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": spec.context, "cluster": cluster}],
        "users": [{"name": name, "user": dict(user)}],
        "contexts": [{"name": spec.context, "context": {"cluster": spec.context, "user": name}}],
        "current-context": spec.context,
    }


def _trusted_cas(spec: ClusterSpec) -> bytes:
    """Return the CAs for a kubeconfig; a newly issued kubeconfig must not trust a replaced CA."""
    bundle = (spec.pki / "ca.crt").read_text()
    state = rotation_state.load(spec)
    # In this phase of a CA rotation, the bundle has the new CA first and then the old one.
    is_replaced = state.phase == phases.SIGN and phases.CA in state.keys
    return (phases.blocks(bundle)[0] if is_replaced else bundle).encode()


def _base64(path: Path) -> str:
    return base64.b64encode(path.read_bytes()).decode()
