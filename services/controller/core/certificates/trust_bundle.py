"""Publishes the API server's CA as a ClusterTrustBundle.

Source: Kubernetes pkg/controller/certificates/clustertrustbundlepublisher.
"""

import hashlib
from collections.abc import Iterator, Sequence

from pybernetes.api.certificates_v1 import ClusterTrustBundle
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, Create, Delete, Patch

SIGNER = "kubernetes.io/kube-apiserver-serving"
_HASH_DIGITS = 24


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    bundles: Sequence[ClusterTrustBundle]
    """The signer's bundles."""
    ca_bundle: str
    """The CA bundle in PEM; if empty, nothing is published."""


def reconcile(observed: Observed) -> Iterator[Action]:
    """Publish the bundle under its hash; only then delete the signer's other bundles.

    Kubernetes: `syncClusterTrustBundle`.
    """
    pem = observed.ca_bundle
    if not pem:
        return
    digest = hashlib.sha256(pem.encode()).hexdigest()[:_HASH_DIGITS]
    name = f"{SIGNER.replace('/', ':')}:{digest}"
    bundles = {bundle.metadata.name: bundle for bundle in observed.bundles}
    current = bundles.pop(name, None)
    spec = {"signerName": SIGNER, "trustBundle": pem}
    if current is None:
        yield Create(ClusterTrustBundle, {"metadata": {"name": name}, "spec": spec})
    elif current.spec.trust_bundle != pem:
        yield Patch(current, {"spec": spec})
    yield from (
        Delete(bundle) for bundle in bundles.values() if not bundle.metadata.deletion_timestamp
    )
