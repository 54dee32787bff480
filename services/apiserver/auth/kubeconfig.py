"""Reads a webhook's address and our credentials for it from a kubeconfig file.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/util/webhook/webhook.go.
"""

import base64
import ssl
from pathlib import Path

from pybernetes.client.kubeconfig import cluster_and_user, content
from pybernetes.component.remote import Remote
from pybernetes.component.trust import client_context
from pybernetes.machinery.resource import Json
from pybernetes.transport.key_pairs import load

from ..core import trees


def webhook(file: Path, timeout_s: float) -> tuple[Remote, str]:
    """Return the webhook's client and URL. Raises ValueError for an invalid file."""
    cluster, user = map(dict, cluster_and_user(file))
    url = trees.text(cluster, "server")
    if not url:
        raise ValueError(f"{file}: clusters: server: Required value")
    headers = {}
    if token := trees.text(user, "token") or content(file, user, "tokenFile").decode().strip():
        headers["Authorization"] = f"Bearer {token}"
    elif trees.text(user, "username"):
        pair = f"{user['username']}:{trees.text(user, 'password')}"
        headers["Authorization"] = f"Basic {base64.b64encode(pair.encode()).decode()}"
    return Remote(_context(file, cluster, user), timeout_s, headers), url


def _context(file: Path, cluster: Json, user: Json) -> ssl.SSLContext:
    ca_pem = content(file, cluster, "certificate-authority")
    context = client_context(ca_pem=ca_pem.decode())
    if cluster.get("insecure-skip-tls-verify"):
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    certificate, key = content(file, user, "client-certificate"), content(file, user, "client-key")
    if certificate and key:
        load(context, (certificate, key))
    return context
