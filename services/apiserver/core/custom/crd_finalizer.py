"""The Terminating condition and the cleanup finalizer of a CRD that is being deleted.

The CRD controller deletes the custom resources first, reports its progress in the condition, and
then removes the finalizer.

Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg/controller/finalizer and
pkg/registry/customresourcedefinition/etcd.go.
"""

from collections.abc import Collection, Mapping
from datetime import datetime
from typing import Final

from pybernetes.machinery import conditions
from pybernetes.machinery.resource import Json

from .. import trees
from .definition import FINALIZER

ConditionText = tuple[str, str, str]
"""Status, reason and message of the condition Terminating."""

PENDING: Final = (
    "True",
    "InstanceDeletionPending",
    "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon",
)
IN_PROGRESS: Final = (
    "True",
    "InstanceDeletionInProgress",
    "CustomResource deletion is in progress",
)
DONE: Final = ("False", "InstanceDeletionCompleted", "removed all instances")
NEVER_ESTABLISHED: Final = ("False", "NeverEstablished", "resource was never established")
OVERLAPS: Final = (
    "False",
    "OverlappingBuiltInResource",
    "instances overlap with built-in resources in storage",
)


def blocked(unreadable: Collection[str]) -> ConditionText:
    """Return the condition of a CRD whose deletion is blocked by objects that cannot be read.

    `unreadable` has their keys in the store.
    """
    message = f"could not delete {len(unreadable)} unreadable objects, such as {min(unreadable)}"
    return "True", "InstanceDeletionFailed", message


def with_terminating(status: Mapping[str, object], condition: ConditionText, now: datetime) -> Json:
    """Return a CRD's status with the Terminating condition set."""
    state, reason, message = condition
    updated = conditions.put(
        trees.list_at(status, "conditions"),
        "Terminating",
        state,
        now=now,
        reason=reason,
        message=message,
    )
    return {**status, "conditions": updated}


def without_finalizer(crd: Json) -> Json:
    """Return a CRD without the cleanup finalizer."""
    metadata = dict(crd["metadata"])
    metadata["finalizers"] = [name for name in metadata["finalizers"] if name != FINALIZER]
    return {**crd, "metadata": metadata}
