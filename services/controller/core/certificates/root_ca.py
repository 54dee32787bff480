"""Publishes the cluster's root CA certificate to every namespace (kube-root-ca.crt).

Source: Kubernetes pkg/controller/certificates/rootcacertpublisher.
"""

from collections.abc import Iterator

from pybernetes.api.core_v1 import ConfigMap, Namespace
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, Create, Patch

NAME = "kube-root-ca.crt"
KEY = "ca.crt"
DESCRIPTION = "kubernetes.io/description"
DESCRIPTION_TEXT = (
    "Contains a CA bundle that can be used to verify the kube-apiserver when using internal "
    "endpoints such as the internal service IP or kubernetes.default.svc. No other usage is "
    "guaranteed across distributions of Kubernetes clusters."
)


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    namespace: Namespace
    root_ca: ConfigMap | None
    ca_bundle: str
    """The CA bundle in PEM; if empty, nothing is published."""


def reconcile(observed: Observed) -> Iterator[Action]:
    """Create the ConfigMap with the CA bundle, and revert changes to it.

    Kubernetes: `Publisher.syncNamespace`.
    """
    if observed.namespace.metadata.deletion_timestamp is not None or not observed.ca_bundle:
        return
    data = {KEY: observed.ca_bundle}
    if observed.root_ca is None:
        name = observed.namespace.metadata.name
        meta = {"name": NAME, "namespace": name, "annotations": {DESCRIPTION: DESCRIPTION_TEXT}}
        yield Create(ConfigMap, {"metadata": meta, "data": data})
    elif observed.root_ca.data != data:
        extra_keys: dict[str, str | None] = {
            key: None for key in observed.root_ca.data if key != KEY
        }
        yield Patch(observed.root_ca, {"data": extra_keys | data})
