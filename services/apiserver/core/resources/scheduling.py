"""Validation of pod affinity, topology spread constraints, tolerations and scheduling gates.

Each validator yields its field errors (`Causes`). `field` is the path of the validated value, for
messages. `trees.members` and `trees.items` return a nested object or list, which is empty if it is
missing. `trees.indexed` returns a list's items with their paths, such as `spec.tolerations[0]`.

Source: Kubernetes pkg/apis/core/validation/validation.go (validateAffinity,
validateTopologySpreadConstraints, ValidateTolerations) and pkg/registry/core/pod/strategy.go
(mutatePodAffinity, mutateTopologySpreadConstraints).
"""

from collections.abc import Iterator, Mapping
from typing import Any

import orjson

from pybernetes.machinery import names
from pybernetes.machinery.releases import Release
from pybernetes.machinery.resource import Json
from pybernetes.schema import scheme
from pybernetes.schema.normalise import normalise

from .. import trees
from ..rules import checks
from ..rules.checks import Causes

REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
TAINT_EFFECTS = ("NoSchedule", "PreferNoSchedule", "NoExecute")

_WEIGHT_MAX = 100
_ACTIONS = ("DoNotSchedule", "ScheduleAnyway")
_INCLUSIONS = ("Honor", "Ignore")
_ALL_TAINTS = (
    'operator must be Exists when `key` is empty, which means "match all values and all keys"'
)
_COMPARISONS = ("Lt", "Gt")
_NO_SELECTOR = "must not be specified when labelSelector is not set"


def validate_affinity(affinity: Any, field: str) -> Causes:
    """Validate a pod's affinity, if set."""
    node_affinity = trees.members(affinity, "nodeAffinity")
    path = f"{field}.nodeAffinity"
    if (selector := node_affinity.get(REQUIRED)) is not None:
        yield from validate_node_selector(selector, f"{path}.{REQUIRED}")
    for term_path, term in trees.indexed(node_affinity, PREFERRED, f"{path}."):
        yield from _validate_weight(term, term_path)
        preference = trees.members(term, "preference")
        yield from _validate_node_term(preference, f"{term_path}.preference", is_strict=False)
    for kind in ("podAffinity", "podAntiAffinity"):
        pod_affinity = trees.members(affinity, kind)
        for term_path, term in trees.indexed(pod_affinity, REQUIRED, f"{field}.{kind}."):
            yield from _validate_pod_term(term, term_path)
        for term_path, term in trees.indexed(pod_affinity, PREFERRED, f"{field}.{kind}."):
            yield from _validate_weight(term, term_path)
            inner = trees.members(term, "podAffinityTerm")
            yield from _validate_pod_term(inner, f"{term_path}.podAffinityTerm")


def validate_node_selector(selector: Json, field: str) -> Causes:
    """Validate a NodeSelector."""
    path = f"{field}.nodeSelectorTerms"
    if not selector.get("nodeSelectorTerms"):
        yield checks.required(path, "must have at least one node selector term")
    for term_path, term in trees.indexed(selector, "nodeSelectorTerms", f"{field}."):
        yield from _validate_node_term(term, term_path, is_strict=True)


def validate_topology_spread(spec: Json, field: str) -> Causes:
    """Validate a pod's topologySpreadConstraints."""
    constraints = trees.items(spec, "topologySpreadConstraints")
    identities = [
        (constraint.get("topologyKey"), constraint.get("whenUnsatisfiable"))
        for constraint in constraints
    ]
    for index, constraint in enumerate(constraints):
        path = f"{field}.topologySpreadConstraints[{index}]"
        yield from checks.positive(f"{path}.maxSkew", constraint.get("maxSkew", 0))
        if not constraint.get("topologyKey"):
            yield checks.required(f"{path}.topologyKey", "can not be empty")
        action = constraint.get("whenUnsatisfiable") or ""
        if action not in _ACTIONS:
            yield checks.not_supported(f"{path}.whenUnsatisfiable", action, _ACTIONS)
        if identities[index] in identities[index + 1 :]:
            value = f"{{{constraint.get('topologyKey') or ''}, {action}}}"
            yield checks.duplicate(f"{path}.{{topologyKey, whenUnsatisfiable}}", value)
        if (min_domains := constraint.get("minDomains")) is not None:
            yield from checks.positive(f"{path}.minDomains", min_domains)
            if action != "DoNotSchedule":
                text = f"can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}"
                yield checks.invalid(f"{path}.minDomains", min_domains, text)
        for key in ("nodeAffinityPolicy", "nodeTaintsPolicy"):
            if constraint.get(key) is not None and constraint[key] not in _INCLUSIONS:
                yield checks.not_supported(f"{path}.{key}", constraint[key], _INCLUSIONS)
        yield from _validate_label_keys(constraint, path)
        yield from checks.label_selector(f"{path}.labelSelector", constraint.get("labelSelector"))


def validate_tolerations(spec: Json, field: str) -> Causes:
    for path, toleration in trees.indexed(spec, "tolerations", f"{field}."):
        yield from validate_toleration(toleration, path)


def annotated_list(text: str, spec_type: str, key: str) -> list[Json]:
    """Parse an obsolete annotation whose JSON text stands for a list field of a spec.

    For example, `spec_type` is "core.v1.PodSpec" and `key` is "tolerations". Unknown fields are
    tolerated; any other mismatch with the schema raises ValueError.
    """
    spec = {key: orjson.loads(text)} if text else {}
    for problem in normalise(scheme.load().types[spec_type], spec):
        if problem.code != "unknown":
            raise ValueError(problem.message)
    return trees.items(spec, key)


def validate_toleration(toleration: Mapping[str, Any], field: str) -> Causes:
    key = toleration.get("key") or ""
    operator = toleration.get("operator") or ""
    value = toleration.get("value") or ""
    effect = toleration.get("effect") or ""
    if key:
        yield from checks.named(f"{field}.key", key, names.qualified_name)
    elif operator != "Exists":
        yield checks.invalid(f"{field}.operator", operator, _ALL_TAINTS)
    if toleration.get("tolerationSeconds") is not None and effect != "NoExecute":
        text = "effect must be 'NoExecute' when `tolerationSeconds` is set"
        yield checks.invalid(f"{field}.effect", effect, text)
    if operator in ("", "Equal"):
        if problems := names.label_value(value):
            yield checks.invalid(f"{field}.operator", value, ";".join(problems))
    elif operator == "Exists":
        if value:
            text = "value must be empty when `operator` is 'Exists'"
            yield checks.invalid(f"{field}.operator", value, text)
    else:
        # Lt and Gt are behind an alpha feature gate. They are rejected, and yet the error lists
        # them as supported.
        comparisons = _COMPARISONS if operator in _COMPARISONS else ()
        yield checks.not_supported(f"{field}.operator", operator, ("Equal", "Exists", *comparisons))
    yield from checks.one_of(f"{field}.effect", effect, TAINT_EFFECTS)


def validate_gates(spec: Json, field: str) -> Causes:
    """Validate a pod's schedulingGates."""
    seen: set[str] = set()
    for path, gate in trees.indexed(spec, "schedulingGates", f"{field}."):
        name = gate.get("name") or ""
        yield from checks.named(path, name, names.qualified_name)
        if name in seen:
            yield checks.duplicate(path, name)
        seen.add(name)


def merge_label_keys(spec: Json, labels: Mapping[str, str], release: Release) -> None:
    """Merge matchLabelKeys and mismatchLabelKeys into a new pod's label selectors, in place."""
    for constraint in trees.items(spec, "topologySpreadConstraints"):
        if not release.disables("MatchLabelKeysInPodTopologySpreadSelectorMerge"):
            _merge_keys(constraint, labels)
    if not spec.get("affinity"):
        return
    for kind in ("podAffinity", "podAntiAffinity"):
        pod_affinity = trees.members(spec, f"affinity.{kind}")
        for term in trees.items(pod_affinity, REQUIRED):
            _merge_keys(term, labels)
        for term in trees.items(pod_affinity, PREFERRED):
            _merge_keys(trees.members(term, "podAffinityTerm"), labels)


def _merge_keys(term: Json, labels: Mapping[str, str]) -> None:
    selector = term.get("labelSelector")
    if selector is None:
        return
    for list_name, operator in (("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn")):
        added = [
            {"key": key, "operator": operator, "values": [labels[key]]}
            for key in term.get(list_name) or ()
            if key in labels
        ]
        if added:
            selector["matchExpressions"] = [*trees.items(selector, "matchExpressions"), *added]


def _validate_weight(term: Json, field: str) -> Causes:
    weight = term.get("weight") or 0
    if not 1 <= weight <= _WEIGHT_MAX:
        yield checks.invalid(f"{field}.weight", weight, f"must be in the range 1-{_WEIGHT_MAX}")


def _validate_node_term(term: Json, field: str, *, is_strict: bool) -> Causes:
    """Validate a NodeSelectorTerm. If `is_strict`, values must be valid label values."""
    for path, expression in trees.indexed(term, "matchExpressions", f"{field}."):
        values = trees.items(expression, "values")
        if expression.get("operator") in ("Gt", "Lt"):
            if len(values) != 1:
                text = "must be specified single value when `operator` is 'Lt' or 'Gt'"
                yield checks.required(f"{path}.values", text)
        else:
            yield from checks.label_operator(path, expression)
        yield from checks.named(f"{path}.key", expression.get("key"), names.qualified_name)
        if is_strict:
            for index, value in enumerate(values):
                yield from checks.named(f"{path}.values[{index}]", value, names.label_value)
    for path, expression in trees.indexed(term, "matchFields", f"{field}."):
        yield from _validate_node_field(expression, path)


def _validate_node_field(expression: Json, field: str) -> Causes:
    operator = expression.get("operator") or ""
    key = expression.get("key") or ""
    if operator not in ("In", "NotIn"):
        yield checks.invalid(f"{field}.operator", operator, "not a valid selector operator")
    elif len(trees.items(expression, "values")) != 1:
        text = "must be only one value when `operator` is 'In' or 'NotIn' for node field selector"
        yield checks.required(f"{field}.values", text)
    if key != "metadata.name":
        yield checks.invalid(f"{field}.key", key, "not a valid field selector key")
        return
    for path, value in trees.indexed(expression, "values", f"{field}."):
        yield from checks.named(path, value, names.dns1123_subdomain)


def _validate_pod_term(term: Json, field: str) -> Causes:
    for key in ("labelSelector", "namespaceSelector"):
        yield from checks.label_selector(f"{field}.{key}", term.get(key))
    for namespace in trees.items(term, "namespaces"):
        yield from checks.named(f"{field}.namespace", namespace, names.dns1123_label)
    yield from _validate_label_keys(term, field)
    if not term.get("topologyKey"):
        yield checks.required(f"{field}.topologyKey", "can not be empty")
    yield from checks.named(f"{field}.topologyKey", term.get("topologyKey"), names.qualified_name)


def _validate_label_keys(term: Json, field: str) -> Causes:
    """Validate matchLabelKeys and mismatchLabelKeys, which must not overlap with the selector."""
    selector = term.get("labelSelector")
    match_keys = trees.items(term, "matchLabelKeys")
    mismatch_keys = trees.items(term, "mismatchLabelKeys")
    for list_name, keys in (("matchLabelKeys", match_keys), ("mismatchLabelKeys", mismatch_keys)):
        if keys and selector is None:
            yield checks.forbidden(f"{field}.{list_name}", _NO_SELECTOR)
            continue
        for index, key in enumerate(keys):
            yield from checks.named(f"{field}.{list_name}[{index}]", key, names.qualified_name)
    if not match_keys:
        return
    # `merge_label_keys` itself adds each key to a pod's selector, so only a repetition is an error.
    for key in _repeated_keys(selector):
        if key in match_keys:
            text = "exists in both matchLabelKeys and labelSelector"
            yield checks.invalid(f"{field}[{match_keys.index(key)}]", key, text)
    for index, key in enumerate(match_keys):
        if key in mismatch_keys:
            text = "exists in both matchLabelKeys and mismatchLabelKeys"
            yield checks.invalid(f"{field}.matchLabelKeys[{index}]", key, text)


def _repeated_keys(selector: Any) -> Iterator[str]:
    """Yield the keys that a selector has more than one requirement for."""
    seen = set(trees.members(selector, "matchLabels"))
    for expression in trees.items(selector, "matchExpressions"):
        key = expression.get("key") or ""
        if key in seen:
            yield key
        seen.add(key)
