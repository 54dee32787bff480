"""Resolves the paramRef of a policy binding.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/admission/plugin/policy/generic.
"""

from collections.abc import Callable, Iterable, Sequence

from pybernetes.machinery import labels
from pybernetes.machinery.resource import Json, Resource

from ... import trees

_NONE_FOUND = "no params found for policy binding with `Deny` parameterNotFoundAction"


class ParamFault(Exception):
    """A binding whose parameters cannot be had."""


def params_of(
    kind: Resource | None,
    reference: Json | None,
    namespace: str,
    find: Callable[[Resource, str, str], Iterable[Json]],
) -> Sequence[Json | None]:
    """Return the parameters with each of which a policy judges a request of a namespace.

    Without a kind, or without a reference, it judges once and has none. `find` yields the objects
    of a namespace, or of the cluster, and of a name if there is one. Raises ParamFault.
    """
    if kind is None or reference is None:
        return [None]
    wanted = reference.get("namespace") or ""
    if kind.namespaced:
        wanted = wanted or namespace
        if not wanted:
            raise ParamFault(
                "cannot use namespaced paramRef in policy binding that matches cluster-scoped "
                "resources"
            )
    elif wanted:
        raise ParamFault("paramRef.namespace must not be provided for a cluster-scoped `paramKind`")
    name = reference.get("name") or ""
    found = list(find(kind, wanted, name))
    if not name:
        selector = labels.from_label_selector(reference.get("selector") or {})
        found = [each for each in found if selector.matches(trees.labels_of(each))]
    if not found and reference.get("parameterNotFoundAction") == "Deny":
        raise ParamFault(_NONE_FOUND)
    return found
