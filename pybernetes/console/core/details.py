"""Computes the details of one object for the web console, and what its actions require.

An action is a button such as "scale" or "delete"; it is offered only if the user has the RBAC
permissions for it. A fact is one labelled line, such as "QoS Class".
"""

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from pybernetes.diagnosis.core.gateway_objects import objects_in
from pybernetes.formats import yaml_values
from pybernetes.machinery import redaction
from pybernetes.machinery.resource import Json

from . import containers, usage
from .kinds import Kind
from .params import Ref
from .revisions import HISTORY
from .rows import is_shown, shown_cell
from .tables import Column, cell_text

_CONDITION_FIELDS = ("type", "status", "reason", "message")
_POD_FACTS = (
    ("Service Account", "spec", "serviceAccountName"),
    ("QoS Class", "status", "qosClass"),
)
"""For each fact about a pod: its label, and the two keys that lead to its value."""


class Permission(NamedTuple):
    """The resourceAttributes of an access review."""

    verb: str
    group: str
    resource: str
    namespace: str = ""
    name: str = ""
    subresource: str = ""


def required_permissions(kind: Kind, ref: Ref) -> dict[str, tuple[Permission, ...]]:
    """Return the actions that apply to a kind, each with the permissions that it needs."""
    # The API server authorizes a request for a Namespace as if it were within that namespace.
    namespace = ref.name if kind.name == "namespaces" else ref.namespace
    get = Permission("get", kind.resource.group, kind.resource.plural, namespace, ref.name)
    patch = get._replace(verb="patch")
    permissions: dict[str, tuple[Permission, ...]] = {}
    if "scale" in kind.subresources:
        permissions["scale"] = (patch._replace(subresource="scale"),)
    if history := HISTORY.get(kind.name):
        permissions["restart"] = (get, patch)
        permissions["rollback"] = (
            get,
            patch,
            Permission("list", "apps", history.plural, ref.namespace),
        )
    if kind.name == "nodes":
        permissions["cordon"] = permissions["uncordon"] = (patch,)
        evict = Permission("create", "", "pods", subresource="eviction")
        permissions["drain"] = (patch, Permission("list", "", "pods"), evict)
    if "patch" in kind.verbs:
        permissions["edit"] = (get, patch)
    if "delete" in kind.verbs:
        permissions["delete"] = (get._replace(verb="delete"),)
    return permissions


def describe(kind: Kind, ref: Ref, obj: Json | None, allowed: Sequence[str]) -> Json:
    """Return the JSON that the browser shows for an object (`Details` in static/protocol.d.ts).

    `ref` names the object, and `obj` is None if it does not exist. `allowed` are the actions that
    the user may take. The caller fills in "replicas", and adds the result of `table_facts` to
    "facts".
    """
    if obj and kind.name == "secrets":
        obj = redaction.hide_values(obj)
    tree = obj or {}
    meta = tree.get("metadata") or {}
    is_cordoned = kind.name == "nodes" and tree.get("spec", {}).get("unschedulable")
    inapplicable_action = "cordon" if is_cordoned else "uncordon"
    return {
        "resource": kind.name,
        "kind": kind.resource.kind,
        "namespace": ref.namespace,
        "name": ref.name,
        "exists": obj is not None,
        "uid": meta.get("uid") or "",
        "created": meta.get("creationTimestamp") or "",
        "facts": list(_own_facts(kind, obj)) if obj else [],
        "labels": meta.get("labels") or {},
        "annotations": meta.get("annotations") or {},
        "conditions": list(_conditions(tree.get("status"))),
        "yaml": yaml_values.dump(obj, sort_keys=True, for_editing=True) if obj else "",
        "actions": [action for action in allowed if obj and action != inapplicable_action],
        "replicas": None,
        "containers": containers.describe(obj) if obj and kind.name == "pods" else [],
        # Whether the object is one for which CPU and memory metrics can be queried.
        "hasUsage": obj is not None and usage.source(kind, obj) is not None,
    }


def table_facts(columns: Sequence[Column], cells: Sequence[Any]) -> list[tuple[str, str]]:
    """Return a fact for each non-empty column of `kubectl get -o wide`, except name and age."""
    pairs = zip(columns, cells, strict=False)
    facts = [(column.name, shown_cell(cell, column)) for column, cell in pairs if is_shown(column)]
    return [(name, text) for name, text in facts if text not in ("", "<none>")]


def _own_facts(kind: Kind, obj: Json) -> Iterator[tuple[str, str]]:
    """Yield the facts that are read from the object itself, rather than from its table row."""
    if kind.name == "pods":
        for name, part, field in _POD_FACTS:
            if value := obj.get(part, {}).get(field):
                yield name, value
    if deleted := obj["metadata"].get("deletionTimestamp"):
        yield "Deletion Timestamp", deleted
    if finalizers := obj["metadata"].get("finalizers"):
        yield "Finalizers", ", ".join(finalizers)


def _conditions(status: Any) -> Iterator[Json]:
    """Yield the conditions of a status as text. A custom resource's status can have any shape."""
    for condition in objects_in(status, "conditions"):
        texts = {key: cell_text(condition.get(key)) for key in _CONDITION_FIELDS}
        yield {**texts, "since": cell_text(condition.get("lastTransitionTime"))}
