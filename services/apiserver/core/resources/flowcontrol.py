"""Strategies for FlowSchema and PriorityLevelConfiguration, of API Priority and Fairness.

A strategy holds a kind's validation and its `kubectl get` columns. Validators yield one cause for
each field error. `trees` reads JSON by dotted path, and tolerates missing fields.
`checks.all_or_some` requires a non-empty list that is either just `*` or has no `*`.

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

_EXEMPT: Final = "exempt"
_QUEUING: Final = "spec.limited.limitResponse.queuing"
_SUBJECT_FIELDS: Final = {"Group": "group", "ServiceAccount": "serviceAccount", "User": "user"}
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


class _Configuration(Strategy):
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


class FlowSchemas(_Configuration):
    """flowcontrol.apiserver.k8s.io/v1 FlowSchema."""

    columns = (
        cols.NAME,
        cols.at("PriorityLevel", "spec.priorityLevelConfiguration.name", cols.NONE),
        cols.computed(
            "MatchingPrecedence",
            lambda obj: trees.count(obj, "spec.matchingPrecedence"),
            "Among matching FlowSchemas, the lowest value wins.",
        ),
        cols.at("DistinguisherMethod", "spec.distinguisherMethod.type", cols.NONE),
        cols.AGE,
        cols.computed(
            "MissingPL",
            lambda obj: _missing_level_cell(obj),
            "Whether the priority level is missing.",
        ),
    )

    def arrange(self, rows: list[Json]) -> None:
        """Order the rows by matchingPrecedence."""
        precedence_column = 2
        rows.sort(key=lambda row: row["cells"][precedence_column])

    def validate(self, obj: Json) -> Causes:
        """Validate the precedence, distinguisher, priority level reference and rules."""
        spec = trees.members(obj, "spec")
        field = "spec.matchingPrecedence"
        precedence = spec.get("matchingPrecedence") or 0
        if precedence <= 0:
            yield checks.invalid(field, precedence, "must be a positive value")
        if precedence > PRECEDENCE_MAX:
            yield checks.invalid(field, precedence, f"must not be greater than {PRECEDENCE_MAX}")
        if precedence == 1 and trees.name_of(obj) != _EXEMPT:
            detail = f"only the schema named '{_EXEMPT}' may have matchingPrecedence 1"
            yield checks.invalid(field, precedence, detail)
        method = spec.get("distinguisherMethod")
        if method is not None and method.get("type") not in ("ByNamespace", "ByUser"):
            # Kubernetes' message shows the whole Go struct, whose field is named `Type`.
            value = checks.with_go_names(method, Type="type")
            supported = ("ByNamespace", "ByUser")
            yield checks.not_supported("spec.distinguisherMethod.type", value, supported)
        field = "spec.priorityLevelConfiguration.name"
        level = trees.text(spec, "priorityLevelConfiguration.name")
        if level:
            yield from checks.named(field, level, names.dns1123_subdomain)
        else:
            yield checks.required(field, "must reference a priority level")
        for path, rule in trees.indexed(spec, "rules", "spec."):
            yield from _validate_rule(path, rule)
        yield from _require_fixed_spec(obj, SCHEMAS)


class PriorityLevels(_Configuration):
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
            "Queues", lambda obj: _number_cell(obj, f"{_QUEUING}.queues"), "Number of queues."
        ),
        cols.computed(
            "HandSize",
            lambda obj: _number_cell(obj, f"{_QUEUING}.handSize"),
            "Number of queues assigned to each flow.",
        ),
        cols.computed(
            "QueueLengthLimit",
            lambda obj: _number_cell(obj, f"{_QUEUING}.queueLengthLimit"),
            "Maximum number of waiting requests per queue.",
        ),
        cols.AGE,
    )

    def validate(self, obj: Json) -> Causes:
        """Require `spec.limited` for the type Limited, and forbid it for Exempt."""
        spec = trees.members(obj, "spec")
        type_ = spec.get("type")
        limited = spec.get("limited")
        exempt = spec.get("exempt")
        if (trees.name_of(obj) == _EXEMPT) != (type_ == "Exempt"):
            detail = "must be 'Exempt' if and only if `name` is 'exempt'"
            yield checks.invalid("spec.type", type_ or "", detail)
        if type_ == "Exempt":
            if limited is not None:
                yield checks.forbidden("spec.limited", "must be nil if the type is not Limited")
            shares = trees.at(exempt, "nominalConcurrencyShares")
            yield from _require_non_negative("spec.exempt.nominalConcurrencyShares", shares)
            lendable = trees.at(exempt, "lendablePercent")
            yield from checks.within("spec.exempt.lendablePercent", lendable, 0, 100)
        elif type_ == "Limited":
            if exempt is not None:
                yield checks.forbidden("spec.exempt", "must be nil if the type is Limited")
            if limited is None:
                yield checks.required("spec.limited", "must not be empty when type is Limited")
            else:
                yield from _validate_limited(limited)
        else:
            yield checks.not_supported("spec.type", type_ or "", ("Exempt", "Limited"))
        yield from _require_fixed_spec(obj, LEVELS)


def _require_fixed_spec(obj: Json, defaults: Iterable[Json]) -> Causes:
    """Require that the mandatory objects, `exempt` and `catch-all`, keep their default spec.

    `defaults` are the built-in objects of the same kind. Only `spec.exempt` may differ.
    """
    name = trees.name_of(obj)
    if name not in MANDATORY:
        return
    spec = trees.members(obj, "spec")
    for default in defaults:
        is_fixed = trees.without(spec, "exempt") == trees.without(default["spec"], "exempt")
        if trees.name_of(default) == name and not is_fixed:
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
    for item_path, subject in trees.indexed(rule, "subjects", f"{path}."):
        yield from _validate_subject(item_path, subject)
    if not trees.items(rule, "resourceRules") and not trees.items(rule, "nonResourceRules"):
        yield checks.required(
            path, "at least one of resourceRules and nonResourceRules has to be non-empty"
        )
    for item_path, resource_rule in trees.indexed(rule, "resourceRules", f"{path}."):
        yield from _validate_resource_rule(item_path, resource_rule)
    for item_path, url_rule in trees.indexed(rule, "nonResourceRules", f"{path}."):
        yield from _validate_verbs(item_path, url_rule)
        detail = "nonResourceURLs must contain at least one value"
        urls = trees.items(url_rule, "nonResourceURLs")
        yield from checks.all_or_some(
            f"{item_path}.nonResourceURLs", urls, "non-resource URLs", detail
        )
        if "*" in urls:
            continue
        for index, url in enumerate(urls):
            if fault := _url_error(url):
                yield checks.invalid(f"{item_path}.nonResourceURLs[{index}]", url, fault)


def _validate_subject(path: str, subject: Json) -> Causes:
    kind = subject.get("kind") or ""
    if kind not in _SUBJECT_FIELDS:
        yield checks.not_supported(f"{path}.kind", kind, _SUBJECT_FIELDS)
        return
    member = _SUBJECT_FIELDS[kind]
    subject_spec = subject.get(member)
    field = f"{path}.{member}"
    if subject_spec is None:
        yield checks.required(field, f"{member} is required when subject kind is '{kind}'")
    elif not subject_spec.get("name"):
        yield checks.required(f"{field}.name")
    elif kind == "ServiceAccount" and subject_spec["name"] != "*":
        yield from checks.named(f"{field}.name", subject_spec["name"], names.dns1123_subdomain)
    if kind == "ServiceAccount" and subject_spec is not None:
        if subject_spec.get("namespace"):
            yield from checks.named(
                f"{field}.namespace", subject_spec["namespace"], names.dns1123_label
            )
        else:
            detail = "must specify namespace for service account"
            yield checks.required(f"{field}.namespace", detail)
    for other in ("ServiceAccount", "User", "Group"):
        key = _SUBJECT_FIELDS[other]
        if other != kind and subject.get(key) is not None:
            detail = f"{key} is forbidden when subject kind is not '{other}'"
            yield checks.forbidden(f"{path}.{key}", detail)


def _validate_resource_rule(path: str, rule: Json) -> Causes:
    yield from _validate_verbs(path, rule)
    for key, singular, plural in (
        ("apiGroups", "api group", "api groups"),
        ("resources", "resource", "resources"),
    ):
        detail = f"resource rules must supply at least one {singular}"
        yield from checks.all_or_some(f"{path}.{key}", trees.items(rule, key), plural, detail)
    field = f"{path}.namespaces"
    namespaces = trees.items(rule, "namespaces")
    if namespaces or not rule.get("clusterScope"):
        detail = "resource rules that are not cluster scoped must supply at least one namespace"
        yield from checks.all_or_some(field, namespaces, "namespaces", detail)
    if "*" in namespaces:
        return
    for index, name in enumerate(namespaces):
        for message in names.dns1123_label(name):
            detail = f"each member of this list must be '*' or a DNS-1123 label; {message}"
            yield checks.invalid(f"{field}[{index}]", name, detail)


def _validate_verbs(path: str, rule: Json) -> Causes:
    field = f"{path}.verbs"
    verbs = trees.items(rule, "verbs")
    yield from checks.all_or_some(field, verbs, "verbs", "verbs must contain at least one value")
    if "*" not in verbs and not set(verbs) <= set(_VERBS):
        yield checks.not_supported(field, verbs, _VERBS)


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


def _require_non_negative(field: str, value: Any) -> Causes:
    if value is not None and value < 0:
        yield checks.invalid(field, value, "must be a non-negative integer")


def _validate_limited(limited: Json) -> Causes:
    path = "spec.limited"
    shares = limited.get("nominalConcurrencyShares")
    yield from _require_non_negative(f"{path}.nominalConcurrencyShares", shares)
    response = trees.members(limited, "limitResponse")
    queuing = response.get("queuing")
    type_ = response.get("type")
    if type_ not in ("Queue", "Reject"):
        yield checks.not_supported(f"{path}.limitResponse.type", type_ or "", ("Queue", "Reject"))
    # These two messages say "Limited" where they mean "Queue", as Kubernetes' messages do.
    if type_ == "Reject" and queuing is not None:
        detail = "must be nil if limited.limitResponse.type is not Limited"
        yield checks.forbidden(_QUEUING, detail)
    if type_ == "Queue" and queuing is None:
        detail = "must not be empty if limited.limitResponse.type is Limited"
        yield checks.required(_QUEUING, detail)
    elif type_ == "Queue":
        yield from _validate_queuing(trees.members(response, "queuing"))
    yield from checks.within(f"{path}.lendablePercent", limited.get("lendablePercent"), 0, 100)
    borrowed = limited.get("borrowingLimitPercent")
    if borrowed is not None and borrowed < 0:
        detail = "if specified, must be a non-negative integer"
        yield checks.invalid(f"{path}.borrowingLimitPercent", borrowed, detail)


def _validate_queuing(queuing: Json) -> Causes:
    length = queuing.get("queueLengthLimit") or 0
    queues = queuing.get("queues") or 0
    hand_size = queuing.get("handSize") or 0
    if length <= 0:
        yield checks.invalid(f"{_QUEUING}.queueLengthLimit", length, "must be positive")
    if queues <= 0:
        yield checks.invalid(f"{_QUEUING}.queues", queues, "must be positive")
    elif queues > QUEUES_MAX:
        yield checks.invalid(f"{_QUEUING}.queues", queues, f"must not be greater than {QUEUES_MAX}")
    field = f"{_QUEUING}.handSize"
    if hand_size <= 0:
        yield checks.invalid(field, hand_size, "must be positive")
    elif hand_size > queues:
        yield checks.invalid(field, hand_size, f"should not be greater than queues ({queues})")
    elif math.ceil(math.log2(queues) * hand_size) > HASH_BITS_MAX:
        yield checks.invalid(
            field,
            hand_size,
            f"required entropy bits of deckSize {queues} and handSize {hand_size} should not be "
            f"greater than {HASH_BITS_MAX}",
        )


def _number_cell(obj: Json, path: str) -> Any:
    value = trees.at(obj, path)
    return value if value is not None else cols.NONE


def _missing_level_cell(obj: Json) -> str:
    for condition in trees.items(obj, "status.conditions"):
        if condition.get("type") == "Dangling":
            return condition.get("status") or "?"
    return "?"
