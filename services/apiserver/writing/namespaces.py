"""Namespace preconditions: new objects need an active one, and some cannot be deleted.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/admission/plugin/namespace/lifecycle.
"""

from pybernetes.machinery import errors
from pybernetes.machinery.errors import Forbidden
from pybernetes.machinery.resource import Json, Resource

from ..core import trees

NAMESPACES = Resource("", "v1", "Namespace", "namespaces", namespaced=False)
IMMORTAL = ("default", "kube-system", "kube-public")


def is_certainly_active(raw: bytes) -> bool:
    """Return whether a namespace's JSON shows, without being parsed, that it is active.

    False is inconclusive, since a label may contain these words. `check_open` then decides.
    """
    return b"deletionTimestamp" not in raw and b"Terminating" not in raw


def check_open(
    resource: Resource, name: str, namespace: str, namespace_object: Json | None
) -> None:
    """Raise NotFound or Forbidden unless a namespace accepts new objects.

    `resource` and `name` identify the new object. `namespace_object` is None if the namespace does
    not exist.
    """
    if namespace_object is None:
        raise errors.not_found(NAMESPACES, namespace)
    is_deleted = trees.text_at(namespace_object, "metadata.deletionTimestamp")
    if not is_deleted and trees.text_at(namespace_object, "status.phase") != "Terminating":
        return
    error = errors.forbidden(
        resource,
        name,
        f"unable to create new content in namespace {namespace} because it is being terminated",
    )
    error.details["causes"] = [
        {
            "reason": "NamespaceTerminating",
            "message": f"namespace {namespace} is being terminated",
            "field": "metadata.namespace",
        }
    ]
    raise error


def check_deletable(resource: Resource, name: str) -> None:
    """Raise Forbidden for the deletion of a protected system namespace."""
    if resource.plural == NAMESPACES.plural and not resource.group and name in IMMORTAL:
        error: Forbidden = errors.forbidden(NAMESPACES, name, "this namespace may not be deleted")
        raise error
