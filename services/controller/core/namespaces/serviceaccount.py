"""The ServiceAccount `default` of every namespace.

Source: Kubernetes pkg/controller/serviceaccount/serviceaccounts_controller.go.
"""

from collections.abc import Iterator
from datetime import datetime, timedelta

from pybernetes.api.core_v1 import Namespace, ServiceAccount
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, Create, RecheckAt

DEFAULT = "default"
ROOT_CA_TIMEOUT = timedelta(seconds=2)
"""How long to wait for kube-root-ca.crt before creating the ServiceAccount anyway.

Pods are admitted once the ServiceAccount exists, and they mount that ConfigMap, so it should come
first. But a webhook may block it forever.
"""


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    namespace: Namespace
    account: ServiceAccount | None
    has_root_ca: bool
    """Whether the ConfigMap kube-root-ca.crt exists, or is not expected."""
    now: datetime


def reconcile(observed: Observed) -> Iterator[Action]:
    """Create the default ServiceAccount if it is missing.

    Kubernetes: `ServiceAccountsController.syncNamespace`.
    """
    meta = observed.namespace.metadata
    if meta.deletion_timestamp is not None or observed.account is not None:
        return
    due = (meta.creation_timestamp or observed.now) + ROOT_CA_TIMEOUT
    if observed.has_root_ca or due <= observed.now:
        yield Create(ServiceAccount, {"metadata": {"name": DEFAULT, "namespace": meta.name}})
    else:
        yield RecheckAt(due)
