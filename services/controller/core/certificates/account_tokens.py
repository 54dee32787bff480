"""Reconciles the Secrets that hold ServiceAccount tokens.

Source: Kubernetes pkg/controller/serviceaccount/tokens_controller.go. Differs: the API server
issues the token, with the maximum lifetime and bound to the Secret, so the controller needs no
signing key.
"""

import base64
from collections.abc import Iterator, Mapping

from pybernetes.api.core_v1 import Secret, ServiceAccount
from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, Delete, Patch, tree_of

UID = "kubernetes.io/service-account.uid"
LIFETIME_S = 1 << 32
"""The token lifetime: 136 years."""


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one Secret's reconcile."""

    secret: Secret
    account: ServiceAccount | None
    """None if the ServiceAccount does not exist."""
    token: str
    """A newly issued token, if the Secret needs one."""
    ca_bundle: str
    """The CA bundle in PEM; if empty, ca.crt is not published."""


@dataclass(frozen=True, slots=True)
class DeletedSecret:
    """A deleted Secret that a ServiceAccount still references."""

    name: str
    account: ServiceAccount


type Observation = Observed | DeletedSecret


def reconcile(observed: Observation) -> Iterator[Action]:
    """Populate the Secret, or delete it if its ServiceAccount does not exist.

    Kubernetes: `syncSecret`, `generateTokenIfNeeded`, `removeSecretReference`.
    """
    if isinstance(observed, DeletedSecret):
        remaining = [tree_of(ref) for ref in observed.account.secrets if ref.name != observed.name]
        if len(remaining) < len(observed.account.secrets):
            yield Patch(observed.account, {"secrets": remaining or None})
        return
    secret = observed.secret
    account = observed.account
    if secret.metadata.deletion_timestamp is not None:
        return
    if account is None:
        yield Delete(secret)
        return
    data = {key: _to_base64(text) for key, text in _desired_data(observed).items()}
    changed = {key: text for key, text in data.items() if secret.data.get(key) != text}
    if changed:
        annotations = {
            well_known.SERVICE_ACCOUNT_NAME: account.metadata.name,
            UID: account.metadata.uid,
        }
        change: Json = {"data": changed, "metadata": {"annotations": annotations}}
        yield Patch(secret, change)


def needs_token(secret: Secret) -> bool:
    """Return whether a token has to be issued. Kubernetes: `secretUpdateNeeded`."""
    return not secret.data.get("token") and secret.metadata.deletion_timestamp is None


def request(secret: Secret) -> Json:
    """Return the TokenRequest for a token that is bound to the Secret."""
    meta = secret.metadata
    bound = {"apiVersion": "v1", "kind": "Secret", "name": meta.name, "uid": meta.uid}
    return {
        "apiVersion": "authentication.k8s.io/v1",
        "kind": "TokenRequest",
        "spec": {"expirationSeconds": LIFETIME_S, "boundObjectRef": bound},
    }


def _desired_data(observed: Observed) -> Mapping[str, str]:
    desired = {}
    if observed.ca_bundle:
        desired["ca.crt"] = observed.ca_bundle
    if not observed.secret.data.get("namespace"):
        desired["namespace"] = observed.secret.metadata.namespace
    if observed.token:
        desired["token"] = observed.token
    return desired


def _to_base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
