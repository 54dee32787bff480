"""Reads a webhook's address and our credentials for it from a kubeconfig file.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/util/webhook/webhook.go.
"""

import base64
import binascii
import ssl
from pathlib import Path
from typing import Any

from pybernetes.component import yaml_text
from pybernetes.component.remote import Remote
from pybernetes.component.trust import client_context
from pybernetes.machinery.resource import Json
from pybernetes.transport.key_pairs import load

from ..core import trees


def webhook(file: Path, timeout_s: float) -> tuple[Remote, str]:
    """Return the webhook's client and URL. Raises ValueError for an invalid file."""
    tree = _read(file)
    context = _entry(file, tree, "context", trees.text(tree, "current-context"))
    cluster = _entry(file, tree, "cluster", trees.text(context, "cluster"))
    name = trees.text(context, "user")
    user = _entry(file, tree, "user", name) if name else {}
    url = trees.text(cluster, "server")
    if not url:
        raise ValueError(f"{file}: clusters: server: Required value")
    headers = {}
    if token := trees.text(user, "token") or _text_of(file, user, "tokenFile"):
        headers["Authorization"] = f"Bearer {token}"
    elif trees.text(user, "username"):
        pair = f"{user['username']}:{trees.text(user, 'password')}"
        headers["Authorization"] = f"Basic {base64.b64encode(pair.encode()).decode()}"
    return Remote(_context(file, cluster, user), timeout_s, headers), url


def _context(file: Path, cluster: Json, user: Json) -> ssl.SSLContext:
    ca_pem = _pem(file, cluster, "certificate-authority")
    context = client_context(ca_pem=ca_pem.decode())
    if cluster.get("insecure-skip-tls-verify"):
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    certificate, key = _pem(file, user, "client-certificate"), _pem(file, user, "client-key")
    if certificate and key:
        load(context, (certificate, key))
    return context


def _read(file: Path) -> Json:
    try:
        tree = yaml_text.read(file, strict=False)
    except ValueError as error:
        raise ValueError(f"{file}: {error}") from None
    if not isinstance(tree, dict):
        raise ValueError(f"{file}: expected an object")
    return tree


def _entry(file: Path, tree: Json, kind: str, name: str) -> Json:
    for each in trees.items(tree, f"{kind}s"):
        if trees.text(each, "name") == name:
            return trees.members(each, kind)
    raise ValueError(f'{file}: {kind}s: Not found: "{name}"')


def _pem(file: Path, entry: Json, name: str) -> bytes:
    if encoded := trees.text(entry, f"{name}-data"):
        try:
            return base64.b64decode(encoded, validate=True)
        except binascii.Error as error:
            raise ValueError(f"{file}: {name}-data: not base64: {error}") from None
    return _text_of(file, entry, name).encode()


def _text_of(file: Path, entry: Any, name: str) -> str:
    path = trees.text(entry, name)
    if not path:
        return ""
    try:
        return (file.parent / path).read_text().strip()
    except OSError as error:
        raise ValueError(f"{file}: {name}: {path}: {error.strerror or error}") from None
