"""Strategies for FlowSchema and PriorityLevelConfiguration, of API Priority and Fairness.

Source: Kubernetes pkg/registry/flowcontrol, pkg/apis/flowcontrol/validation.
"""

import math
from collections.abc import Iterable
from typing import Any, Final

from pybernetes.machinery import names
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..flow_control.defaults import LEVELS, MANDATORY, SCHEMAS
from ..resource import OBJECT_METADATA, Strategy
from ..rules import checks
from ..rules.checks import Causes

PRECEDENCE_MAX: Final = 10_000
QUEUES_MAX: Final = 10_000_000
HASH_BITS_MAX: Final = 60
"""The hash bits available for shuffle sharding. Each queue of a hand uses log2(queues) bits."""

_EXEMPT_NAME: Final = "exempt"
_QUEUING_PATH: Final = "spec.limited.limitResponse.queuing"
_KEY_BY_SUBJECT_KIND: Final = {"Group": "group", "ServiceAccount": "serviceAccount", "User": "user"}
_DISTINGUISHERS: Final = ("ByNamespace", "ByUser")
_VERBS: Final = (
    "create",
    "delete",
    "deletecollection",
    "get",
    "list",
    "patch",
    "proxy",
    "update",
    "watch",
)


class _FlowControlStrategy(Strategy):
    """What FlowSchemas and priority levels have in common."""

    skips_schema_validation = True
    has_status = True
    status_preserves = OBJECT_METADATA
    has_generation = True

    def keep_all_but_status(self, new: Json, old: Json) -> None:
        """In a status update, undo every change outside the status, even in the metadata."""
        super().keep_all_but_status(new, old)
        new["metadata"] = dict(old["metadata"])

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Require unique, non-empty condition types."""
        yield from _validate_conditions(new)


def _missing_level_cell(obj: Json) -> str:
    for condition in trees.list_at(obj, "status.conditions"):
        if condition.get("type") == "Dangling":
            return condition.get("status") or "?"
    return "?"


class FlowSchemas(_FlowControlStrategy):
    """flowcontrol.apiserver.k8s.io/v1 FlowSchema."""

    columns = (
        cols.NAME,
        cols.at("PriorityLevel", "spec.priorityLevelConfiguration.name", cols.NONE),
        cols.computed(
            "MatchingPrecedence",
            lambda obj: trees.int_at(obj, "spec.matchingPrecedence"),
            "Among matching FlowSchemas, the lowest value wins.",
        ),
        cols.at("DistinguisherMethod", "spec.distinguisherMethod.type", cols.NONE),
        cols.AGE,
        cols.computed(
            "MissingPL",
            _missing_level_cell,
            "Whether the priority level is missing.",
        ),
    )

    def arrange(self, rows: list[Json]) -> None:
        """Order the rows by matchingPrecedence."""
        precedence_column = 2
        rows.sort(key=lambda row: row["cells"][precedence_column])

    def validate(self, obj: Json) -> Causes:
        """Validate the precedence, distinguisher, priority level reference and rules."""
        spec = trees.dict_at(obj, "spec")
        precedence_path = "spec.matchingPrecedence"
        precedence = spec.get("matchingPrecedence") or 0
        if precedence <= 0:
            yield checks.invalid(precedence_path, precedence, "must be a positive value")
        if precedence > PRECEDENCE_MAX:
            detail = f"must not be greater than {PRECEDENCE_MAX}"
            yield checks.invalid(precedence_path, precedence, detail)
        if precedence == 1 and trees.name_of(obj) != _EXEMPT_NAME:
            detail = f"only the schema named '{_EXEMPT_NAME}' may have matchingPrecedence 1"
            yield checks.invalid(precedence_path, precedence, detail)
        method = spec.get("distinguisherMethod")
        if method is not None and method.get("type") not in _DISTINGUISHERS:
            # Kubernetes' message shows the whole Go struct, whose field is named `Type`.
            value = checks.with_go_names(method, Type="type")
            yield checks.not_supported("spec.distinguisherMethod.type", value, _DISTINGUISHERS)
        level_path = "spec.priorityLevelConfiguration.name"
        level_name = trees.text_at(spec, "priorityLevelConfiguration.name")
        if level_name:
            yield from checks.named(level_path, level_name, names.dns1123_subdomain_errors)
        else:
            yield checks.required(level_path, "must reference a priority level")
        for path, rule in trees.indexed(spec, "rules", base="spec."):
            yield from _validate_rule(path, rule)
        yield from _require_default_spec_if_mandatory(obj, SCHEMAS)


class PriorityLevels(_FlowControlStrategy):
    """flowcontrol.apiserver.k8s.io/v1 PriorityLevelConfiguration."""

    columns = (
        cols.NAME,
        cols.at("Type", "spec.type"),
        cols.computed(
            "NominalConcurrencyShares",
            lambda obj: _number_cell(obj, "spec.limited.nominalConcurrencyShares"),
            "Share of the API server's concurrency limit.",
        ),
        cols.computed(
            "Queues", lambda obj: _number_cell(obj, f"{_QUEUING_PATH}.queues"), "Number of queues."
        ),
        cols.computed(
            "HandSize",
            lambda obj: _number_cell(obj, f"{_QUEUING_PATH}.handSize"),
            "Number of queues assigned to each flow.",
        ),
        cols.computed(
            "QueueLengthLimit",
            lambda obj: _number_cell(obj, f"{_QUEUING_PATH}.queueLengthLimit"),
            "Maximum number of waiting requests per queue.",
        ),
        cols.AGE,
    )

    def validate(self, obj: Json) -> Causes:
        """Require `spec.limited` for the type Limited, and forbid it for Exempt."""
        spec = trees.dict_at(obj, "spec")
        type_ = spec.get("type")
        limited_spec = spec.get("limited")
        exempt_spec = spec.get("exempt")
        has_exempt_name = trees.name_of(obj) == _EXEMPT_NAME
        has_exempt_type = type_ == "Exempt"
        if has_exempt_name != has_exempt_type:
            detail = "must be 'Exempt' if and only if `name` is 'exempt'"
            yield checks.invalid("spec.type", type_ or "", detail)
        if has_exempt_type:
            if limited_spec is not None:
                yield checks.forbidden("spec.limited", "must be nil if the type is not Limited")
            shares = trees.at(exempt_spec, "nominalConcurrencyShares")
            yield from _require_non_negative("spec.exempt.nominalConcurrencyShares", shares)
            lendable = trees.at(exempt_spec, "lendablePercent")
            yield from checks.within("spec.exempt.lendablePercent", lendable, 0, 100)
        elif type_ == "Limited":
            if exempt_spec is not None:
                yield checks.forbidden("spec.exempt", "must be nil if the type is Limited")
            if limited_spec is None:
                yield checks.required("spec.limited", "must not be empty when type is Limited")
            else:
                yield from _validate_limited(limited_spec)
        else:
            yield checks.not_supported("spec.type", type_ or "", ("Exempt", "Limited"))
        yield from _require_default_spec_if_mandatory(obj, LEVELS)


def _require_default_spec_if_mandatory(obj: Json, built_in_objects: Iterable[Json]) -> Causes:
    """Require that the mandatory objects, `exempt` and `catch-all`, keep their default spec.

    Only `spec.exempt` may differ.
    """
    name = trees.name_of(obj)
    if name not in MANDATORY:
        return
    spec = trees.dict_at(obj, "spec")
    for built_in in built_in_objects:
        has_same_spec = trees.without(spec, "exempt") == trees.without(built_in["spec"], "exempt")
        if trees.name_of(built_in) == name and not has_same_spec:
            yield checks.invalid("spec", spec, f"spec of '{name}' must equal the fixed value")


def _validate_conditions(obj: Json) -> Causes:
    seen: set[str] = set()
    for path, condition in trees.indexed(obj, "status.conditions"):
        type_ = condition.get("type") or ""
        if type_ in seen:
            yield checks.duplicate(f"{path}.type", type_)
        seen.add(type_)
        if not type_:
            yield checks.required(f"{path}.type")


def _validate_rule(path: str, rule: Json) -> Causes:
    if not rule.get("subjects"):
        yield checks.required(f"{path}.subjects", "subjects must contain at least one value")
    for subject_path, subject in trees.indexed(rule, "subjects", base=f"{path}."):
        yield from _validate_subject(subject_path, subject)
    if not trees.list_at(rule, "resourceRules") and not trees.list_at(rule, "nonResourceRules"):
        yield checks.required(
            path, "at least one of resourceRules and nonResourceRules has to be non-empty"
        )
    for resource_rule_path, resource_rule in trees.indexed(rule, "resourceRules", base=f"{path}."):
        yield from _validate_resource_rule(resource_rule_path, resource_rule)
    for url_rule_path, url_rule in trees.indexed(rule, "nonResourceRules", base=f"{path}."):
        yield from _validate_non_resource_rule(url_rule_path, url_rule)


def _validate_non_resource_rule(path: str, rule: Json) -> Causes:
    yield from _validate_verbs(path, rule)
    urls_path = f"{path}.nonResourceURLs"
    urls = trees.list_at(rule, "nonResourceURLs")
    detail = "nonResourceURLs must contain at least one value"
    yield from checks.all_or_some(urls_path, urls, "non-resource URLs", detail)
    if "*" in urls:
        return
    for index, url in enumerate(urls):
        if url_error := _url_error(url):
            yield checks.invalid(f"{urls_path}[{index}]", url, url_error)


def _validate_subject(path: str, subject: Json) -> Causes:
    kind = subject.get("kind") or ""
    if kind not in _KEY_BY_SUBJECT_KIND:
        yield checks.not_supported(f"{path}.kind", kind, _KEY_BY_SUBJECT_KIND)
        return
    spec_key = _KEY_BY_SUBJECT_KIND[kind]
    subject_spec = subject.get(spec_key)
    spec_path = f"{path}.{spec_key}"
    if subject_spec is None:
        yield checks.required(spec_path, f"{spec_key} is required when subject kind is '{kind}'")
    elif not subject_spec.get("name"):
        yield checks.required(f"{spec_path}.name")
    elif kind == "ServiceAccount" and subject_spec["name"] != "*":
        yield from checks.named(
            f"{spec_path}.name", subject_spec["name"], names.dns1123_subdomain_errors
        )
    if kind == "ServiceAccount" and subject_spec is not None:
        if subject_spec.get("namespace"):
            yield from checks.named(
                f"{spec_path}.namespace", subject_spec["namespace"], names.dns1123_label_errors
            )
        else:
            detail = "must specify namespace for service account"
            yield checks.required(f"{spec_path}.namespace", detail)
    for other_kind in ("ServiceAccount", "User", "Group"):
        other_key = _KEY_BY_SUBJECT_KIND[other_kind]
        if other_kind != kind and subject.get(other_key) is not None:
            detail = f"{other_key} is forbidden when subject kind is not '{other_kind}'"
            yield checks.forbidden(f"{path}.{other_key}", detail)


def _validate_resource_rule(path: str, rule: Json) -> Causes:
    yield from _validate_verbs(path, rule)
    for key, singular, plural in (
        ("apiGroups", "api group", "api groups"),
        ("resources", "resource", "resources"),
    ):
        detail = f"resource rules must supply at least one {singular}"
        yield from checks.all_or_some(f"{path}.{key}", trees.list_at(rule, key), plural, detail)
    namespaces_path = f"{path}.namespaces"
    namespaces = trees.list_at(rule, "namespaces")
    if namespaces or not rule.get("clusterScope"):
        detail = "resource rules that are not cluster scoped must supply at least one namespace"
        yield from checks.all_or_some(namespaces_path, namespaces, "namespaces", detail)
    if "*" in namespaces:
        return
    for index, name in enumerate(namespaces):
        for message in names.dns1123_label_errors(name):
            detail = f"each member of this list must be '*' or a DNS-1123 label; {message}"
            yield checks.invalid(f"{namespaces_path}[{index}]", name, detail)


def _validate_verbs(path: str, rule: Json) -> Causes:
    verbs_path = f"{path}.verbs"
    verbs = trees.list_at(rule, "verbs")
    yield from checks.all_or_some(
        verbs_path, verbs, "verbs", "verbs must contain at least one value"
    )
    if "*" not in verbs and not set(verbs) <= set(_VERBS):
        yield checks.not_supported(verbs_path, verbs, _VERBS)


def _url_error(url: str) -> str:
    """Return the first error in a non-resource URL, or "" if it is valid."""
    if not url:
        return "must not be empty"
    if not url.startswith("/"):
        return "must start with slash"
    if " " in url:
        return "must not contain white-space"
    if "//" in url:
        return "must not contain double slash"
    if "*" in url.removesuffix("/*"):
        return "wildcard can only do suffix matching"
    return ""


def _require_non_negative(path: str, value: Any) -> Causes:
    if value is not None and value < 0:
        yield checks.invalid(path, value, "must be a non-negative integer")


def _validate_limited(limited: Json) -> Causes:
    path = "spec.limited"
    shares = limited.get("nominalConcurrencyShares")
    yield from _require_non_negative(f"{path}.nominalConcurrencyShares", shares)
    response = trees.dict_at(limited, "limitResponse")
    queuing = response.get("queuing")
    response_type = response.get("type")
    if response_type not in ("Queue", "Reject"):
        yield checks.not_supported(
            f"{path}.limitResponse.type", response_type or "", ("Queue", "Reject")
        )
    # These two messages say "Limited" where they mean "Queue", as Kubernetes' messages do.
    if response_type == "Reject" and queuing is not None:
        detail = "must be nil if limited.limitResponse.type is not Limited"
        yield checks.forbidden(_QUEUING_PATH, detail)
    if response_type == "Queue" and queuing is None:
        detail = "must not be empty if limited.limitResponse.type is Limited"
        yield checks.required(_QUEUING_PATH, detail)
    elif response_type == "Queue":
        yield from _validate_queuing(trees.dict_at(response, "queuing"))
    yield from checks.within(f"{path}.lendablePercent", limited.get("lendablePercent"), 0, 100)
    borrowing_limit = limited.get("borrowingLimitPercent")
    if borrowing_limit is not None and borrowing_limit < 0:
        detail = "if specified, must be a non-negative integer"
        yield checks.invalid(f"{path}.borrowingLimitPercent", borrowing_limit, detail)


def _validate_queuing(queuing: Json) -> Causes:
    length_limit = queuing.get("queueLengthLimit") or 0
    queue_count = queuing.get("queues") or 0
    hand_size = queuing.get("handSize") or 0
    if length_limit <= 0:
        yield checks.invalid(f"{_QUEUING_PATH}.queueLengthLimit", length_limit, "must be positive")
    if queue_count <= 0:
        yield checks.invalid(f"{_QUEUING_PATH}.queues", queue_count, "must be positive")
    elif queue_count > QUEUES_MAX:
        yield checks.invalid(
            f"{_QUEUING_PATH}.queues", queue_count, f"must not be greater than {QUEUES_MAX}"
        )
    hand_size_path = f"{_QUEUING_PATH}.handSize"
    if hand_size <= 0:
        yield checks.invalid(hand_size_path, hand_size, "must be positive")
    elif hand_size > queue_count:
        yield checks.invalid(
            hand_size_path, hand_size, f"should not be greater than queues ({queue_count})"
        )
    elif math.ceil(math.log2(queue_count) * hand_size) > HASH_BITS_MAX:
        yield checks.invalid(
            hand_size_path,
            hand_size,
            f"required entropy bits of deckSize {queue_count} and handSize {hand_size} should not "
            f"be greater than {HASH_BITS_MAX}",
        )


def _number_cell(obj: Json, path: str) -> Any:
    value = trees.at(obj, path)
    return value if value is not None else cols.NONE
