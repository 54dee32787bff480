"""Resolves the paramRef of a policy binding.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/admission/plugin/policy/generic.
"""

from collections.abc import Callable, Iterable, Sequence

from pybernetes.machinery import labels
from pybernetes.machinery.resource import Json, Resource

from ... import trees

_NONE_FOUND = "no params found for policy binding with `Deny` parameterNotFoundAction"


class ParamFault(Exception):
    """The params of a binding cannot be resolved."""


def params_of(
    kind: Resource | None,
    reference: Json | None,
    namespace: str,
    find: Callable[[Resource, str, str], Iterable[Json]],
) -> Sequence[Json | None]:
    """Return the param objects for a request in a namespace; the policy runs once for each.

    `kind` is the policy's paramKind, and `reference` the binding's paramRef. If either is missing,
    the result is `[None]`: the policy runs once without params.

    `find(kind, namespace, name)` yields objects. The namespace is "" for a cluster-scoped kind, and
    the name "" matches all objects. Raises ParamFault.
    """
    if kind is None or reference is None:
        return [None]
    param_namespace = reference.get("namespace") or ""
    if kind.namespaced:
        param_namespace = param_namespace or namespace
        if not param_namespace:
            raise ParamFault(
                "cannot use namespaced paramRef in policy binding that matches cluster-scoped "
                "resources"
            )
    elif param_namespace:
        raise ParamFault("paramRef.namespace must not be provided for a cluster-scoped `paramKind`")
    name = reference.get("name") or ""
    params = list(find(kind, param_namespace, name))
    if not name:
        selector = labels.from_label_selector(reference.get("selector") or {})
        params = [obj for obj in params if selector.matches(trees.labels_of(obj))]
    if not params and reference.get("parameterNotFoundAction") == "Deny":
        raise ParamFault(_NONE_FOUND)
    return params
