"""Validation of pod affinity, topology spread constraints, tolerations and scheduling gates.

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
_WHEN_UNSATISFIABLE_ACTIONS = ("DoNotSchedule", "ScheduleAnyway")
_NODE_INCLUSION_POLICIES = ("Honor", "Ignore")
_EMPTY_KEY_DETAIL = (
    'operator must be Exists when `key` is empty, which means "match all values and all keys"'
)
_COMPARISON_OPERATORS = ("Lt", "Gt")
_NO_SELECTOR_DETAIL = "must not be specified when labelSelector is not set"


def validate_affinity(affinity: Any, field: str) -> Causes:
    """Validate a pod's affinity, if set."""
    node_affinity = trees.dict_at(affinity, "nodeAffinity")
    node_field = f"{field}.nodeAffinity"
    if (selector := node_affinity.get(REQUIRED)) is not None:
        yield from validate_node_selector(selector, f"{node_field}.{REQUIRED}")
    for term_field, term in trees.indexed(node_affinity, PREFERRED, base=f"{node_field}."):
        yield from _validate_weight(term, term_field)
        preference = trees.dict_at(term, "preference")
        yield from _validate_node_term(
            preference, f"{term_field}.preference", requires_label_values=False
        )
    for kind in ("podAffinity", "podAntiAffinity"):
        pod_affinity = trees.dict_at(affinity, kind)
        for term_field, term in trees.indexed(pod_affinity, REQUIRED, base=f"{field}.{kind}."):
            yield from _validate_pod_term(term, term_field)
        for term_field, term in trees.indexed(pod_affinity, PREFERRED, base=f"{field}.{kind}."):
            yield from _validate_weight(term, term_field)
            pod_term = trees.dict_at(term, "podAffinityTerm")
            yield from _validate_pod_term(pod_term, f"{term_field}.podAffinityTerm")


def validate_node_selector(selector: Json, field: str) -> Causes:
    """Validate a NodeSelector."""
    terms_field = f"{field}.nodeSelectorTerms"
    if not selector.get("nodeSelectorTerms"):
        yield checks.required(terms_field, "must have at least one node selector term")
    for term_field, term in trees.indexed(selector, "nodeSelectorTerms", base=f"{field}."):
        yield from _validate_node_term(term, term_field, requires_label_values=True)


def validate_topology_spread(spec: Json, field: str) -> Causes:
    """Validate a pod's topologySpreadConstraints."""
    constraints = trees.list_at(spec, "topologySpreadConstraints")
    keys_and_actions = [
        (constraint.get("topologyKey"), constraint.get("whenUnsatisfiable"))
        for constraint in constraints
    ]
    for index, constraint in enumerate(constraints):
        constraint_field = f"{field}.topologySpreadConstraints[{index}]"
        yield from checks.positive(f"{constraint_field}.maxSkew", constraint.get("maxSkew", 0))
        if not constraint.get("topologyKey"):
            yield checks.required(f"{constraint_field}.topologyKey", "can not be empty")
        action = constraint.get("whenUnsatisfiable") or ""
        if action not in _WHEN_UNSATISFIABLE_ACTIONS:
            yield checks.not_supported(
                f"{constraint_field}.whenUnsatisfiable", action, _WHEN_UNSATISFIABLE_ACTIONS
            )
        is_repeated_later = keys_and_actions[index] in keys_and_actions[index + 1 :]
        if is_repeated_later:
            pair_text = f"{{{constraint.get('topologyKey') or ''}, {action}}}"
            yield checks.duplicate(
                f"{constraint_field}.{{topologyKey, whenUnsatisfiable}}", pair_text
            )
        if (min_domains := constraint.get("minDomains")) is not None:
            yield from checks.positive(f"{constraint_field}.minDomains", min_domains)
            if action != "DoNotSchedule":
                detail = f"can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}"
                yield checks.invalid(f"{constraint_field}.minDomains", min_domains, detail)
        for key in ("nodeAffinityPolicy", "nodeTaintsPolicy"):
            if constraint.get(key) is not None and constraint[key] not in _NODE_INCLUSION_POLICIES:
                yield checks.not_supported(
                    f"{constraint_field}.{key}", constraint[key], _NODE_INCLUSION_POLICIES
                )
        yield from _validate_label_keys(constraint, constraint_field)
        yield from checks.label_selector(
            f"{constraint_field}.labelSelector", constraint.get("labelSelector")
        )


def validate_tolerations(spec: Json, field: str) -> Causes:
    for toleration_field, toleration in trees.indexed(spec, "tolerations", base=f"{field}."):
        yield from validate_toleration(toleration, toleration_field)


def parse_list_annotation(json_text: str, spec_type: str, key: str) -> list[Json]:
    """Parse an obsolete annotation whose JSON text stands for a list field of a spec.

    For example, `spec_type` is "core.v1.PodSpec" and `key` is "tolerations". Unknown fields are
    tolerated; any other mismatch with the schema raises ValueError.
    """
    spec = {key: orjson.loads(json_text)} if json_text else {}
    for problem in normalise(scheme.load().types[spec_type], spec):
        if problem.code != "unknown":
            raise ValueError(problem.message)
    return trees.list_at(spec, key)


def validate_toleration(toleration: Mapping[str, Any], field: str) -> Causes:
    key = toleration.get("key") or ""
    operator = toleration.get("operator") or ""
    value = toleration.get("value") or ""
    effect = toleration.get("effect") or ""
    if key:
        yield from checks.named(f"{field}.key", key, names.qualified_name_errors)
    elif operator != "Exists":
        yield checks.invalid(f"{field}.operator", operator, _EMPTY_KEY_DETAIL)
    if toleration.get("tolerationSeconds") is not None and effect != "NoExecute":
        detail = "effect must be 'NoExecute' when `tolerationSeconds` is set"
        yield checks.invalid(f"{field}.effect", effect, detail)
    if operator in ("", "Equal"):
        if problems := names.label_value_errors(value):
            yield checks.invalid(f"{field}.operator", value, ";".join(problems))
    elif operator == "Exists":
        if value:
            detail = "value must be empty when `operator` is 'Exists'"
            yield checks.invalid(f"{field}.operator", value, detail)
    else:
        # Lt and Gt are behind an alpha feature gate. They are rejected, and yet the error lists
        # them as supported.
        comparisons = _COMPARISON_OPERATORS if operator in _COMPARISON_OPERATORS else ()
        yield checks.not_supported(f"{field}.operator", operator, ("Equal", "Exists", *comparisons))
    yield from checks.one_of(f"{field}.effect", effect, TAINT_EFFECTS)


def validate_scheduling_gates(spec: Json, field: str) -> Causes:
    """Validate a pod's schedulingGates."""
    seen: set[str] = set()
    for gate_field, gate in trees.indexed(spec, "schedulingGates", base=f"{field}."):
        name = gate.get("name") or ""
        yield from checks.named(gate_field, name, names.qualified_name_errors)
        if name in seen:
            yield checks.duplicate(gate_field, name)
        seen.add(name)


def merge_label_keys(spec: Json, pod_labels: Mapping[str, str], release: Release) -> None:
    """Merge matchLabelKeys and mismatchLabelKeys into a new pod's label selectors, in place."""
    for constraint in trees.list_at(spec, "topologySpreadConstraints"):
        if not release.disables("MatchLabelKeysInPodTopologySpreadSelectorMerge"):
            _merge_into_selector(constraint, pod_labels)
    if not spec.get("affinity"):
        return
    for kind in ("podAffinity", "podAntiAffinity"):
        pod_affinity = trees.dict_at(spec, f"affinity.{kind}")
        for term in trees.list_at(pod_affinity, REQUIRED):
            _merge_into_selector(term, pod_labels)
        for term in trees.list_at(pod_affinity, PREFERRED):
            _merge_into_selector(trees.dict_at(term, "podAffinityTerm"), pod_labels)


def _merge_into_selector(term: Json, pod_labels: Mapping[str, str]) -> None:
    selector = term.get("labelSelector")
    if selector is None:
        return
    for list_name, operator in (("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn")):
        new_expressions = [
            {"key": key, "operator": operator, "values": [pod_labels[key]]}
            for key in term.get(list_name) or ()
            if key in pod_labels
        ]
        if new_expressions:
            selector["matchExpressions"] = [
                *trees.list_at(selector, "matchExpressions"),
                *new_expressions,
            ]


def _validate_weight(term: Json, field: str) -> Causes:
    weight = term.get("weight") or 0
    if not 1 <= weight <= _WEIGHT_MAX:
        yield checks.invalid(f"{field}.weight", weight, f"must be in the range 1-{_WEIGHT_MAX}")


def _validate_node_term(term: Json, field: str, *, requires_label_values: bool) -> Causes:
    """Validate a NodeSelectorTerm."""
    for expression_field, expression in trees.indexed(term, "matchExpressions", base=f"{field}."):
        values = trees.list_at(expression, "values")
        if expression.get("operator") in ("Gt", "Lt"):
            if len(values) != 1:
                detail = "must be specified single value when `operator` is 'Lt' or 'Gt'"
                yield checks.required(f"{expression_field}.values", detail)
        else:
            yield from checks.label_operator(expression_field, expression)
        yield from checks.named(
            f"{expression_field}.key", expression.get("key"), names.qualified_name_errors
        )
        if requires_label_values:
            for index, value in enumerate(values):
                yield from checks.named(
                    f"{expression_field}.values[{index}]", value, names.label_value_errors
                )
    for expression_field, expression in trees.indexed(term, "matchFields", base=f"{field}."):
        yield from _validate_node_field_selector(expression, expression_field)


def _validate_node_field_selector(expression: Json, field: str) -> Causes:
    operator = expression.get("operator") or ""
    key = expression.get("key") or ""
    if operator not in ("In", "NotIn"):
        yield checks.invalid(f"{field}.operator", operator, "not a valid selector operator")
    elif len(trees.list_at(expression, "values")) != 1:
        detail = "must be only one value when `operator` is 'In' or 'NotIn' for node field selector"
        yield checks.required(f"{field}.values", detail)
    if key != "metadata.name":
        yield checks.invalid(f"{field}.key", key, "not a valid field selector key")
        return
    for value_field, value in trees.indexed(expression, "values", base=f"{field}."):
        yield from checks.named(value_field, value, names.dns1123_subdomain_errors)


def _validate_pod_term(term: Json, field: str) -> Causes:
    for key in ("labelSelector", "namespaceSelector"):
        yield from checks.label_selector(f"{field}.{key}", term.get(key))
    for namespace in trees.list_at(term, "namespaces"):
        yield from checks.named(f"{field}.namespace", namespace, names.dns1123_label_errors)
    yield from _validate_label_keys(term, field)
    if not term.get("topologyKey"):
        yield checks.required(f"{field}.topologyKey", "can not be empty")
    yield from checks.named(
        f"{field}.topologyKey", term.get("topologyKey"), names.qualified_name_errors
    )


def _validate_label_keys(term: Json, field: str) -> Causes:
    """Validate matchLabelKeys and mismatchLabelKeys, which must not overlap with the selector."""
    selector = term.get("labelSelector")
    match_keys = trees.list_at(term, "matchLabelKeys")
    mismatch_keys = trees.list_at(term, "mismatchLabelKeys")
    for list_name, keys in (("matchLabelKeys", match_keys), ("mismatchLabelKeys", mismatch_keys)):
        if keys and selector is None:
            yield checks.forbidden(f"{field}.{list_name}", _NO_SELECTOR_DETAIL)
            continue
        for index, key in enumerate(keys):
            yield from checks.named(
                f"{field}.{list_name}[{index}]", key, names.qualified_name_errors
            )
    if not match_keys:
        return
    # `merge_label_keys` itself adds each key to a pod's selector, so only a repetition is an error.
    for key in _repeated_keys(selector):
        if key in match_keys:
            detail = "exists in both matchLabelKeys and labelSelector"
            yield checks.invalid(f"{field}[{match_keys.index(key)}]", key, detail)
    for index, key in enumerate(match_keys):
        if key in mismatch_keys:
            detail = "exists in both matchLabelKeys and mismatchLabelKeys"
            yield checks.invalid(f"{field}.matchLabelKeys[{index}]", key, detail)


def _repeated_keys(selector: Any) -> Iterator[str]:
    """Yield the keys that a selector has more than one requirement for."""
    seen = set(trees.dict_at(selector, "matchLabels"))
    for expression in trees.list_at(selector, "matchExpressions"):
        key = expression.get("key") or ""
        if key in seen:
            yield key
        seen.add(key)
