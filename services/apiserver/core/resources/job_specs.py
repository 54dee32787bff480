"""Validation of Job specs, in Jobs and in the templates of CronJobs.

Source: Kubernetes pkg/apis/batch/validation/validation.go (validateJobSpec and what it calls).
"""

import re
from typing import Any

from pybernetes.machinery import names
from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks
from ..rules.checks import Causes
from ..rules.condition_rules import STATUSES
from .container_lists import containers
from .podspec import validate_template

INDEXED = "Indexed"

_NON_NEGATIVE_FIELDS = (
    "parallelism",
    "completions",
    "activeDeadlineSeconds",
    "backoffLimit",
    "ttlSecondsAfterFinished",
    "backoffLimitPerIndex",
    "maxFailedIndexes",
)
_COMPLETION_MODES = ("NonIndexed", INDEXED)
_INDEXES_MAX = 100_000
_LARGE_JOB_LIMIT = 10_000
"""The limit on parallelism and maxFailedIndexes for a very large Job.

It applies if the Job both sets backoffLimitPerIndex and has more than _INDEXES_MAX completions.
"""
_LARGE_JOB_DETAIL = (
    f"when completions are above {_INDEXES_MAX} and used with backoff limit per index"
)
_MANAGED_BY_BYTES_MAX = 63
_RULES_MAX = 20
_EXIT_CODES_MAX = 255
_SUCCEEDED_INDEXES_BYTES_MAX = 64 * 1024
_FAILURE_ACTIONS = ("Count", "FailIndex", "FailJob", "Ignore")
_EXIT_CODE_OPERATORS = ("In", "NotIn")
_POD_REPLACEMENT_POLICIES = ("Failed", "TerminatingOrFailed")
_NEEDS_INDEXED_MODE_DETAIL = "requires indexed completion mode"


def validate_job_spec(spec: Json, field: str) -> Causes:
    """Validate the Job spec at `field`, except for its selector."""
    for key in _NON_NEGATIVE_FIELDS:
        yield from checks.at_least(f"{field}.{key}", spec.get(key), 0)
    if spec.get("maxFailedIndexes") is not None and spec.get("backoffLimitPerIndex") is None:
        yield checks.required(f"{field}.backoffLimitPerIndex", "when maxFailedIndexes is specified")
    if (manager := spec.get("managedBy")) is not None:
        yield from checks.domain_path(f"{field}.managedBy", manager)
        yield from checks.at_most_bytes(f"{field}.managedBy", manager, _MANAGED_BY_BYTES_MAX)
    mode = spec.get("completionMode")
    if mode is not None and mode not in _COMPLETION_MODES:
        yield checks.not_supported(f"{field}.completionMode", mode, _COMPLETION_MODES)
    if mode == INDEXED:
        yield from _validate_indexed(spec, field)
    elif mode in (None, "NonIndexed"):
        for key in ("backoffLimitPerIndex", "maxFailedIndexes"):
            if spec.get(key) is not None:
                yield checks.invalid(f"{field}.{key}", spec[key], _NEEDS_INDEXED_MODE_DETAIL)
    failure_policy = spec.get("podFailurePolicy")
    success_policy = spec.get("successPolicy")
    if failure_policy is not None:
        yield from _validate_failure_policy(spec, failure_policy, f"{field}.podFailurePolicy")
    if success_policy is not None:
        success_policy_field = f"{field}.successPolicy"
        if mode != INDEXED:
            yield checks.invalid(success_policy_field, success_policy, _NEEDS_INDEXED_MODE_DETAIL)
        else:
            yield from _validate_success_policy(spec, success_policy, success_policy_field)
    replacement = spec.get("podReplacementPolicy")
    allowed_replacements = _POD_REPLACEMENT_POLICIES if failure_policy is None else ("Failed",)
    if replacement is not None and replacement not in allowed_replacements:
        yield checks.not_supported(
            f"{field}.podReplacementPolicy", replacement, allowed_replacements
        )
    yield from validate_template(trees.dict_at(spec, "template"), f"{field}.template")
    yield from _validate_restarts(spec, f"{field}.template.spec.restartPolicy")


def _validate_restarts(spec: Json, field: str) -> Causes:
    policy = trees.text_at(spec, "template.spec.restartPolicy")
    if policy in ("", "Always"):
        yield checks.required(field, 'valid values: "OnFailure", "Never"')
    elif policy not in ("OnFailure", "Never"):
        yield checks.not_supported(field, policy, ("OnFailure", "Never"))
    elif policy != "Never" and spec.get("podFailurePolicy") is not None:
        detail = 'only "Never" is supported when podFailurePolicy is specified'
        yield checks.invalid(field, policy, detail)


def _validate_indexed(spec: Json, field: str) -> Causes:
    completions = spec.get("completions")
    parallelism = spec.get("parallelism") or 0
    max_failed = spec.get("maxFailedIndexes")
    max_failed_field = f"{field}.maxFailedIndexes"
    if completions is None:
        yield checks.required(f"{field}.completions", f"when completion mode is {INDEXED}")
    if parallelism > _INDEXES_MAX:
        detail = f"must be less than or equal to {_INDEXES_MAX} when completion mode is {INDEXED}"
        yield checks.invalid(f"{field}.parallelism", parallelism, detail)
    if completions is not None and max_failed is not None and max_failed > completions:
        yield checks.invalid(
            max_failed_field, max_failed, "must be less than or equal to completions"
        )
    if (max_failed or 0) > _INDEXES_MAX:
        yield checks.invalid(
            max_failed_field, max_failed, f"must be less than or equal to {_INDEXES_MAX}"
        )
    is_large_job = (completions or 0) > _INDEXES_MAX and spec.get(
        "backoffLimitPerIndex"
    ) is not None
    if not is_large_job:
        return
    if max_failed is None:
        detail = f"must be specified when completions is above {_INDEXES_MAX}"
        yield checks.required(max_failed_field, detail)
    for limited_field, number in (
        (f"{field}.parallelism", parallelism),
        (max_failed_field, max_failed or 0),
    ):
        if number > _LARGE_JOB_LIMIT:
            detail = f"must be less than or equal to {_LARGE_JOB_LIMIT} {_LARGE_JOB_DETAIL}"
            yield checks.invalid(limited_field, number, detail)


def _validate_failure_policy(spec: Json, policy: Json, field: str) -> Causes:
    policy_rules = trees.list_at(policy, "rules")
    if len(policy_rules) > _RULES_MAX:
        yield checks.too_many(f"{field}.rules", len(policy_rules), _RULES_MAX)
    pod_spec = trees.dict_at(spec, "template.spec")
    container_names = {
        container.get("name") for container in containers(pod_spec, "containers", "initContainers")
    }
    for rule_field, rule in trees.indexed(policy, "rules", base=f"{field}."):
        action = rule.get("action") or ""
        on_exit_codes = rule.get("onExitCodes")
        on_pod_conditions = trees.list_at(rule, "onPodConditions")
        if action == "FailIndex" and spec.get("backoffLimitPerIndex") is None:
            detail = "requires the backoffLimitPerIndex to be set"
            yield checks.invalid(f"{rule_field}.action", action, detail)
        yield from _require_listing_choices(action, f"{rule_field}.action", _FAILURE_ACTIONS)
        if on_exit_codes is not None:
            yield from _validate_exit_codes(
                on_exit_codes, f"{rule_field}.onExitCodes", container_names
            )
        if len(on_pod_conditions) > _RULES_MAX:
            yield checks.too_many(
                f"{rule_field}.onPodConditions", len(on_pod_conditions), _RULES_MAX
            )
        for condition_field, condition in trees.indexed(
            rule, "onPodConditions", base=f"{rule_field}."
        ):
            type_ = condition.get("type")
            status = condition.get("status") or ""
            yield from checks.named(f"{condition_field}.type", type_, names.qualified_name_errors)
            yield from _require_listing_choices(status, f"{condition_field}.status", STATUSES)
        if on_exit_codes is None and not on_pod_conditions:
            detail = "specifying one of OnExitCodes and OnPodConditions is required"
            yield checks.invalid_unshown(rule_field, detail)
        elif on_exit_codes is not None and on_pod_conditions:
            detail = "specifying both OnExitCodes and OnPodConditions is not supported"
            yield checks.invalid_unshown(rule_field, detail)


def _require_listing_choices(value: str, field: str, supported: tuple[str, ...]) -> Causes:
    """Like `checks.required_one_of`, but the error for a missing value lists the choices too."""
    if not value:
        choices = " ".join(f'"{choice}"' for choice in supported)
        yield checks.required(field, f"valid values: [{choices}]")
    else:
        yield from checks.one_of(field, value, supported)


def _validate_exit_codes(on_exit_codes: Json, field: str, container_names: set[Any]) -> Causes:
    operator = on_exit_codes.get("operator") or ""
    container_name = on_exit_codes.get("containerName")
    values_field = f"{field}.values"
    yield from _require_listing_choices(operator, f"{field}.operator", _EXIT_CODE_OPERATORS)
    if container_name is not None and container_name not in container_names:
        detail = "must be one of the container or initContainer names in the pod template"
        yield checks.invalid(f"{field}.containerName", container_name, detail)
    exit_codes = trees.list_at(on_exit_codes, "values")
    if not exit_codes:
        yield checks.invalid(values_field, exit_codes, "at least one value is required")
    elif len(exit_codes) > _EXIT_CODES_MAX:
        yield checks.too_many(values_field, len(exit_codes), _EXIT_CODES_MAX)
    for index, code in enumerate(exit_codes):
        if operator == "In" and code == 0:
            yield checks.invalid(
                f"{values_field}[{index}]", code, "must not be 0 for the In operator"
            )
        if code in exit_codes[:index]:
            yield checks.duplicate(f"{values_field}[{index}]", code)
    if exit_codes != sorted(exit_codes):
        yield checks.invalid(values_field, exit_codes, "must be ordered")


def _validate_success_policy(spec: Json, policy: Json, field: str) -> Causes:
    policy_rules = trees.list_at(policy, "rules")
    completions = spec.get("completions") or 0
    if not policy_rules:
        detail = "at least one rules must be specified when the successPolicy is specified"
        yield checks.required(f"{field}.rules", detail)
    if len(policy_rules) > _RULES_MAX:
        yield checks.too_many(f"{field}.rules", len(policy_rules), _RULES_MAX)
    for rule_field, rule in trees.indexed(policy, "rules", base=f"{field}."):
        succeeded_count = rule.get("succeededCount")
        indexes_text = rule.get("succeededIndexes")
        if succeeded_count is None and indexes_text is None:
            detail = "at least one of succeededCount or succeededIndexes must be specified"
            yield checks.required(rule_field, detail)
        index_count = 0
        if indexes_text is not None:
            indexes_field = f"{rule_field}.succeededIndexes"
            if len(indexes_text.encode()) > _SUCCEEDED_INDEXES_BYTES_MAX:
                yield checks.too_long(indexes_field, _SUCCEEDED_INDEXES_BYTES_MAX)
            try:
                index_count = count_indexes(indexes_text, completions)
            except ValueError as error:
                yield checks.invalid(
                    indexes_field, indexes_text, f"error parsing succeededIndexes: {error}"
                )
        if succeeded_count is not None:
            yield from _validate_succeeded_count(
                succeeded_count,
                f"{rule_field}.succeededCount",
                completions=completions,
                indexes_text=indexes_text,
                index_count=index_count,
            )


def _validate_succeeded_count(
    succeeded_count: int, field: str, completions: int, indexes_text: str | None, index_count: int
) -> Causes:
    yield from checks.at_least(field, succeeded_count, 0)
    at_most = "must be less than or equal to"
    if succeeded_count > completions:
        detail = f"{at_most} {completions} (the number of specified completions)"
        yield checks.invalid(field, succeeded_count, detail)
    if indexes_text is not None and succeeded_count > index_count:
        detail = (
            f"{at_most} {index_count} "
            "(the number of indexes in the specified succeededIndexes field)"
        )
        yield checks.invalid(field, succeeded_count, detail)


def count_indexes(text: str, completions: int) -> int:
    """Count the indexes in `1,3-5`. Raises ValueError if malformed, out of range or unordered."""
    if not text:
        return 0
    total = 0
    previous_index = -1
    for interval in text.split(","):
        bound_texts = interval.split("-")
        if len(bound_texts) > 2:
            raise ValueError(
                f'the fragment "{interval}" violates the requirement that an index interval can '
                "have at most two parts separated by '-'"
            )
        bounds = [_parse_index(bound_text, completions) for bound_text in bound_texts]
        for bound in bounds:
            if bound <= previous_index:
                raise ValueError(
                    f"non-increasing order, previous: {previous_index}, current: {bound}"
                )
            previous_index = bound
        total += bounds[-1] - bounds[0] + 1
    return total


def _parse_index(text: str, completions: int) -> int:
    if not re.fullmatch(r"\+?\d+", text):
        raise ValueError(f'cannot convert string to integer for index: "{text}"')
    if int(text) >= completions:
        raise ValueError(f'too large index: "{text}"')
    return int(text)
