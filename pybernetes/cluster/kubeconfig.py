"""The kubeconfigs with which kubectl, every client library and new nodes find the cluster."""

import base64
from collections.abc import Mapping
from pathlib import Path

import yaml

from pybernetes.client.kubeconfig import NODE_SETTINGS, PROXY, KubeconfigError, replace_certificate
from pybernetes.component.files import replace_file
from pybernetes.machinery.resource import Json

from .spec import ClusterSpec

NAME = "pybernetes"
ADMIN = "kubernetes-admin"


def render(spec: ClusterSpec) -> str:
    """Return the administrator's kubeconfig, certificates inside."""
    tree = _tree(spec, ADMIN, _certificate(spec, "admin"))
    return yaml.safe_dump(tree, sort_keys=False)


def write(spec: ClusterSpec) -> None:
    """Replace the administrator's kubeconfig. Raises OSError."""
    replace_file(spec.kubeconfig, render(spec).encode())


def renew(spec: ClusterSpec) -> None:
    """Update the certificate in the administrator's kubeconfig; a user's edits stay."""
    cert, key = ((spec.pki / name).read_bytes() for name in ("admin.crt", "admin.key"))
    try:
        replace_certificate(spec.kubeconfig, ADMIN, cert, key)
    except KubeconfigError:  # deleted or damaged
        write(spec)


def for_node(spec: ClusterSpec, token: str, settings: Mapping[str, str]) -> str:
    """Return the kubeconfig of a new node, and of the proxy beside it.

    It has flags, too, that these are to have.
    """
    tree = _tree(spec, "tls-bootstrap-token-user", {"token": token})
    extension = {"name": NODE_SETTINGS, "extension": dict(settings)}
    tree["clusters"][0]["cluster"]["extensions"] = [extension]
    proxy = {"name": PROXY, "user": _certificate(spec, "proxy")}
    tree["users"].append(proxy)
    tree["contexts"].append({"name": PROXY, "context": {"cluster": NAME, "user": PROXY}})
    return yaml.safe_dump(tree, sort_keys=False)


def _certificate(spec: ClusterSpec, name: str) -> dict[str, str]:
    return {
        "client-certificate-data": _base64(spec.pki / f"{name}.crt"),
        "client-key-data": _base64(spec.pki / f"{name}.key"),
    }


def _tree(spec: ClusterSpec, name: str, user: Mapping[str, str]) -> Json:
    cluster = {
        "server": f"https://{spec.api_address}:{spec.api_port}",
        "certificate-authority-data": _base64(spec.pki / "ca.crt"),
    }
    return {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": NAME, "cluster": cluster}],
        "users": [{"name": name, "user": dict(user)}],
        "contexts": [{"name": NAME, "context": {"cluster": NAME, "user": name}}],
        "current-context": NAME,
    }


def _base64(path: Path) -> str:
    return base64.b64encode(path.read_bytes()).decode()
