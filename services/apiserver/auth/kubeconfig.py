"""Reads a webhook's address and our credentials for it from a kubeconfig file.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/util/webhook/webhook.go.
"""

import base64
from pathlib import Path

from pybernetes.client.kubeconfig import content, webhook_entries
from pybernetes.component.peer_tls import PeerTls
from pybernetes.component.remote import Remote
from pybernetes.machinery.resource import Json

from ..core import trees


def load_webhook(file: Path, timeout_s: float) -> tuple[Remote, str]:
    """Return the webhook's client and URL. Raises ValueError for an invalid file."""
    cluster, user = map(dict, webhook_entries(file))
    url = trees.text_at(cluster, "server")
    if not url:
        raise ValueError(f"{file}: clusters: server: Required value")
    headers = {}
    if token := trees.text_at(user, "token") or content(file, user, "tokenFile").decode().strip():
        headers["Authorization"] = f"Bearer {token}"
    elif trees.text_at(user, "username"):
        pair = f"{user['username']}:{trees.text_at(user, 'password')}"
        headers["Authorization"] = f"Basic {base64.b64encode(pair.encode()).decode()}"
    return Remote(_tls(file, cluster, user), timeout_s, headers), url


def _tls(file: Path, cluster: Json, user: Json) -> PeerTls:
    pair = content(file, user, "client-certificate"), content(file, user, "client-key")
    return PeerTls(
        ca_pem=content(file, cluster, "certificate-authority"),
        key_pair=pair if all(pair) else None,
        is_insecure=bool(cluster.get("insecure-skip-tls-verify")),
    )
