"""Validation of Job specs, in Jobs and in the templates of CronJobs.

Each validator yields `Causes`, the errors that it finds. `field` is the path of the validated
value, for those errors. `trees.indexed` pairs each item of a list with its own path.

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
_MODES = ("NonIndexed", INDEXED)
_INDEXES_MAX = 100_000
_LARGE_JOB_LIMIT = 10_000
"""The limit on parallelism and maxFailedIndexes for a very large Job.

It applies if the Job has more than _INDEXES_MAX completions, and sets backoffLimitPerIndex.
"""
_LARGE_JOB_TEXT = f"when completions are above {_INDEXES_MAX} and used with backoff limit per index"
_MANAGER_BYTES_MAX = 63
_RULES_MAX = 20
_EXIT_CODES_MAX = 255
_INDEXES_BYTES_MAX = 64 * 1024
_ACTIONS = ("Count", "FailIndex", "FailJob", "Ignore")
_OPERATORS = ("In", "NotIn")
_REPLACEMENTS = ("Failed", "TerminatingOrFailed")
_NEEDS_INDEXES = "requires indexed completion mode"


def validate_job_spec(spec: Json, field: str) -> Causes:
    """Validate the Job spec at `field`, except for its selector."""
    for key in _NON_NEGATIVE_FIELDS:
        yield from checks.at_least(f"{field}.{key}", spec.get(key), 0)
    if spec.get("maxFailedIndexes") is not None and spec.get("backoffLimitPerIndex") is None:
        yield checks.required(f"{field}.backoffLimitPerIndex", "when maxFailedIndexes is specified")
    if (manager := spec.get("managedBy")) is not None:
        yield from checks.domain_path(f"{field}.managedBy", manager)
        yield from checks.at_most_bytes(f"{field}.managedBy", manager, _MANAGER_BYTES_MAX)
    mode = spec.get("completionMode")
    if mode is not None and mode not in _MODES:
        yield checks.not_supported(f"{field}.completionMode", mode, _MODES)
    if mode == INDEXED:
        yield from _validate_indexed(spec, field)
    elif mode in (None, "NonIndexed"):
        for key in ("backoffLimitPerIndex", "maxFailedIndexes"):
            if spec.get(key) is not None:
                yield checks.invalid(f"{field}.{key}", spec[key], _NEEDS_INDEXES)
    failure_policy = spec.get("podFailurePolicy")
    success_policy = spec.get("successPolicy")
    if failure_policy is not None:
        yield from _validate_failure_policy(spec, failure_policy, f"{field}.podFailurePolicy")
    if success_policy is not None:
        path = f"{field}.successPolicy"
        if mode != INDEXED:
            yield checks.invalid(path, success_policy, _NEEDS_INDEXES)
        else:
            yield from _validate_success_policy(spec, success_policy, path)
    replacement = spec.get("podReplacementPolicy")
    allowed = _REPLACEMENTS if failure_policy is None else ("Failed",)
    if replacement is not None and replacement not in allowed:
        yield checks.not_supported(f"{field}.podReplacementPolicy", replacement, allowed)
    yield from validate_template(trees.members(spec, "template"), f"{field}.template")
    yield from _validate_restarts(spec, f"{field}.template.spec.restartPolicy")


def _validate_restarts(spec: Json, field: str) -> Causes:
    policy = trees.text(spec, "template.spec.restartPolicy")
    if policy in ("", "Always"):
        yield checks.required(field, 'valid values: "OnFailure", "Never"')
    elif policy not in ("OnFailure", "Never"):
        yield checks.not_supported(field, policy, ("OnFailure", "Never"))
    elif policy != "Never" and spec.get("podFailurePolicy") is not None:
        text = 'only "Never" is supported when podFailurePolicy is specified'
        yield checks.invalid(field, policy, text)


def _validate_indexed(spec: Json, field: str) -> Causes:
    completions = spec.get("completions")
    parallelism = spec.get("parallelism") or 0
    max_failed = spec.get("maxFailedIndexes")
    max_failed_path = f"{field}.maxFailedIndexes"
    if completions is None:
        yield checks.required(f"{field}.completions", f"when completion mode is {INDEXED}")
    if parallelism > _INDEXES_MAX:
        text = f"must be less than or equal to {_INDEXES_MAX} when completion mode is {INDEXED}"
        yield checks.invalid(f"{field}.parallelism", parallelism, text)
    if completions is not None and max_failed is not None and max_failed > completions:
        yield checks.invalid(
            max_failed_path, max_failed, "must be less than or equal to completions"
        )
    if (max_failed or 0) > _INDEXES_MAX:
        yield checks.invalid(
            max_failed_path, max_failed, f"must be less than or equal to {_INDEXES_MAX}"
        )
    if (completions or 0) <= _INDEXES_MAX or spec.get("backoffLimitPerIndex") is None:
        return
    if max_failed is None:
        text = f"must be specified when completions is above {_INDEXES_MAX}"
        yield checks.required(max_failed_path, text)
    for path, number in ((f"{field}.parallelism", parallelism), (max_failed_path, max_failed or 0)):
        if number > _LARGE_JOB_LIMIT:
            text = f"must be less than or equal to {_LARGE_JOB_LIMIT} {_LARGE_JOB_TEXT}"
            yield checks.invalid(path, number, text)


def _validate_failure_policy(spec: Json, policy: Json, field: str) -> Causes:
    policy_rules = trees.items(policy, "rules")
    if len(policy_rules) > _RULES_MAX:
        yield checks.too_many(f"{field}.rules", len(policy_rules), _RULES_MAX)
    pod_spec = trees.members(spec, "template.spec")
    container_names = {
        container.get("name") for container in containers(pod_spec, "containers", "initContainers")
    }
    for path, rule in trees.indexed(policy, "rules", f"{field}."):
        action = rule.get("action") or ""
        codes = rule.get("onExitCodes")
        conditions = trees.items(rule, "onPodConditions")
        if action == "FailIndex" and spec.get("backoffLimitPerIndex") is None:
            text = "requires the backoffLimitPerIndex to be set"
            yield checks.invalid(f"{path}.action", action, text)
        yield from _require_one_of(action, f"{path}.action", _ACTIONS)
        if codes is not None:
            yield from _validate_exit_codes(codes, f"{path}.onExitCodes", container_names)
        if len(conditions) > _RULES_MAX:
            yield checks.too_many(f"{path}.onPodConditions", len(conditions), _RULES_MAX)
        for item_path, condition in trees.indexed(rule, "onPodConditions", f"{path}."):
            type_ = condition.get("type")
            status = condition.get("status") or ""
            yield from checks.named(f"{item_path}.type", type_, names.qualified_name)
            yield from _require_one_of(status, f"{item_path}.status", STATUSES)
        if codes is None and not conditions:
            text = "specifying one of OnExitCodes and OnPodConditions is required"
            yield checks.invalid_unshown(path, text)
        elif codes is not None and conditions:
            text = "specifying both OnExitCodes and OnPodConditions is not supported"
            yield checks.invalid_unshown(path, text)


def _require_one_of(value: str, field: str, supported: tuple[str, ...]) -> Causes:
    """Like `checks.required_one_of`, but the error for a missing value lists the choices too."""
    if not value:
        choices = " ".join(f'"{choice}"' for choice in supported)
        yield checks.required(field, f"valid values: [{choices}]")
    else:
        yield from checks.one_of(field, value, supported)


def _validate_exit_codes(codes: Json, field: str, container_names: set[Any]) -> Causes:
    operator = codes.get("operator") or ""
    name = codes.get("containerName")
    values_field = f"{field}.values"
    yield from _require_one_of(operator, f"{field}.operator", _OPERATORS)
    if name is not None and name not in container_names:
        text = "must be one of the container or initContainer names in the pod template"
        yield checks.invalid(f"{field}.containerName", name, text)
    exit_codes = trees.items(codes, "values")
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
    policy_rules = trees.items(policy, "rules")
    completions = spec.get("completions") or 0
    if not policy_rules:
        text = "at least one rules must be specified when the successPolicy is specified"
        yield checks.required(f"{field}.rules", text)
    if len(policy_rules) > _RULES_MAX:
        yield checks.too_many(f"{field}.rules", len(policy_rules), _RULES_MAX)
    for path, rule in trees.indexed(policy, "rules", f"{field}."):
        count = rule.get("succeededCount")
        indexes = rule.get("succeededIndexes")
        if count is None and indexes is None:
            text = "at least one of succeededCount or succeededIndexes must be specified"
            yield checks.required(path, text)
        index_count = 0
        if indexes is not None:
            item_path = f"{path}.succeededIndexes"
            if len(indexes.encode()) > _INDEXES_BYTES_MAX:
                yield checks.too_long(item_path, _INDEXES_BYTES_MAX)
            try:
                index_count = count_indexes(indexes, completions)
            except ValueError as error:
                yield checks.invalid(item_path, indexes, f"error parsing succeededIndexes: {error}")
        if count is not None:
            yield from _validate_succeeded_count(
                count, f"{path}.succeededCount", completions, indexes, index_count
            )


def _validate_succeeded_count(
    count: int, field: str, completions: int, indexes: str | None, index_count: int
) -> Causes:
    yield from checks.at_least(field, count, 0)
    text = "must be less than or equal to"
    if count > completions:
        detail = f"{text} {completions} (the number of specified completions)"
        yield checks.invalid(field, count, detail)
    if indexes is not None and count > index_count:
        detail = (
            f"{text} {index_count} (the number of indexes in the specified succeededIndexes field)"
        )
        yield checks.invalid(field, count, detail)


def count_indexes(text: str, completions: int) -> int:
    """Count the indexes in `1,3-5`. Raises ValueError if malformed, out of range or unordered."""
    if not text:
        return 0
    total = 0
    last = -1
    for interval in text.split(","):
        limits = interval.split("-")
        if len(limits) > 2:
            raise ValueError(
                f'the fragment "{interval}" violates the requirement that an index interval can '
                "have at most two parts separated by '-'"
            )
        numbers = [_parse_index(limit, completions) for limit in limits]
        for number in numbers:
            if number <= last:
                raise ValueError(f"non-increasing order, previous: {last}, current: {number}")
            last = number
        total += numbers[-1] - numbers[0] + 1
    return total


def _parse_index(text: str, completions: int) -> int:
    if not re.fullmatch(r"\+?\d+", text):
        raise ValueError(f'cannot convert string to integer for index: "{text}"')
    if int(text) >= completions:
        raise ValueError(f'too large index: "{text}"')
    return int(text)
