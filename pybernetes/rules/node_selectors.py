"""Node selectors: matches the terms of a node affinity against nodes.

`pod_spec` is a typed PodSpec, and `node_affinity` a typed NodeAffinity.

Source: Kubernetes component-helpers/scheduling/corev1/nodeaffinity.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Any, Protocol

_INTEGER = re.compile(r"[0-9]{1,19}")
"""An integer that is a valid label value; `int` also accepts signs and underscores."""


class Requirement(Protocol):
    """One condition on a label or a field."""

    @property
    def key(self) -> str: ...
    @property
    def operator(self) -> str: ...
    @property
    def values(self) -> Sequence[str]: ...


class Term(Protocol):
    """Conditions that must all hold."""

    @property
    def match_expressions(self) -> Sequence[Requirement]: ...
    @property
    def match_fields(self) -> Sequence[Requirement]: ...


def pod_selects(pod_spec: Any, name: str, labels: Mapping[str, str]) -> bool:
    """Whether a pod's nodeSelector and required node affinity match a node.

    Source: RequiredNodeAffinity.Match.
    """
    if not pod_spec.node_selector.items() <= labels.items():
        return False
    node_affinity = pod_spec.affinity and pod_spec.affinity.node_affinity
    return node_affinity is None or affinity_selects(node_affinity, name, labels)


def affinity_selects(node_affinity: Any, name: str, labels: Mapping[str, str]) -> bool:
    """Whether the required part of a node affinity, if it has one, matches a node."""
    required = node_affinity.required_during_scheduling_ignored_during_execution
    if required is None:
        return True
    return any(matches(term, name, labels) for term in required.node_selector_terms)


def matches(term: Term, name: str, labels: Mapping[str, str]) -> bool:
    """Whether the term matches a node with this name and labels. An empty term matches none."""
    if not (term.match_expressions or term.match_fields):
        return False
    if not all(_holds(requirement, labels) for requirement in term.match_expressions):
        return False
    fields = {"metadata.name": name}
    return all(_holds(requirement, fields) for requirement in term.match_fields)


def _holds(requirement: Requirement, labels: Mapping[str, str]) -> bool:
    label_value = labels.get(requirement.key)
    match requirement.operator:
        case "In":
            return label_value in requirement.values
        case "NotIn":
            return label_value not in requirement.values
        case "Exists":
            return label_value is not None
        case "DoesNotExist":
            return label_value is None
        case "Gt" | "Lt" if label_value is not None and len(requirement.values) == 1:
            return _compares(label_value, requirement.operator, requirement.values[0])
        case _:
            return False


def _compares(label_value: str, operator: str, bound: str) -> bool:
    if not (_INTEGER.fullmatch(label_value) and _INTEGER.fullmatch(bound)):
        return False
    difference = int(label_value) - int(bound)
    return difference > 0 if operator == "Gt" else difference < 0
