"""Validation of DRA device capacity, capacity requests and shared counters.

Source: Kubernetes pkg/apis/resource/validation.
"""

from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from pybernetes.machinery import names, quantity
from pybernetes.machinery.resource import Json

from .. import trees
from . import checks, device_rules
from .checks import Causes

SETS_MAX: Final = 8
COUNTERS_MAX: Final = 32
"""Maximum number of counters per counter set."""
CONSUMPTIONS_MAX: Final = 2
"""Maximum number of counter sets that one device consumes from."""
VALUES_MAX: Final = 10


def counter_sets(field: str, items: list[Any]) -> Causes:
    """Validate sharedCounters."""
    yield from device_rules.each(
        field, items, partial(_counters, key="name"), key="name", items_max=SETS_MAX
    )


def consumptions(field: str, items: list[Any]) -> Causes:
    """Validate a device's consumesCounters."""
    rule = partial(_counters, key="counterSet")
    yield from device_rules.each(field, items, rule, key="counterSet", items_max=CONSUMPTIONS_MAX)


def _counters(path: str, counter_map: Json, *, key: str) -> Causes:
    if not counter_map.get(key):
        yield checks.required(f"{path}.{key}")
    else:
        yield from checks.named(f"{path}.{key}", counter_map[key], names.dns1123_label)
    counters: Mapping[str, Any] = counter_map.get("counters") or {}
    if not counters:
        yield checks.required(f"{path}.counters")
    elif len(counters) > COUNTERS_MAX:
        yield checks.too_many(f"{path}.counters", len(counters), COUNTERS_MAX)
    for name in counters:
        yield from checks.named(f"{path}.counters", name, names.dns1123_label)


def capacity(field: str, capacity_spec: Json, *, is_shared: bool) -> Causes:
    """Validate a capacity's requestPolicy; `is_shared` is allowMultipleAllocations."""
    policy = capacity_spec.get("requestPolicy")
    if policy is None:
        return
    path = f"{field}.requestPolicy"
    if not is_shared:
        detail = "allowMultipleAllocations must be true"
        yield checks.forbidden(path, detail)
        return
    values = trees.items(policy, "validValues")
    allowed = policy.get("validRange")
    if values and allowed is not None:
        detail = (
            'exactly one policy can be specified, cannot specify "validValues" and "validRange" at '
            "the same time"
        )
        yield checks.forbidden(path, detail)
        return
    kind = "validValues" if values else "validRange" if allowed is not None else ""
    if kind and policy.get("default") is None:
        yield checks.required(f"{path}.default", f"required when {kind} is defined")
    elif values:
        yield from _values(
            f"{path}.{kind}", values, str(policy["default"]), str(capacity_spec["value"])
        )
    elif allowed is not None:
        yield from _range(
            f"{path}.{kind}", allowed, str(policy["default"]), str(capacity_spec["value"])
        )


def _values(field: str, values: list[Any], default: str, total: str) -> Causes:
    amounts = [quantity.parse(str(each)) for each in values]
    for index, amount in enumerate(amounts[1:], 1):
        if amounts[index - 1] > amount:
            detail = "values must be sorted in ascending order"
            yield checks.invalid(f"{field}[{index}]", str(values[index]), detail)
    if len(values) > VALUES_MAX:
        yield checks.too_many(field, len(values), VALUES_MAX)
    for index, amount in enumerate(amounts):
        if amount > quantity.parse(total):
            detail = f"option is larger than capacity value: {total}"
            yield checks.invalid(f"{field}[{index}]", str(values[index]), detail)
        if amount in amounts[:index]:
            yield checks.duplicate(f"{field}[{index}]", str(values[index]))
    if quantity.parse(default) not in amounts:
        detail = "default value is not valid according to the requestPolicy"
        yield checks.invalid(field, default, detail)


def _range(field: str, allowed: Json, default: str, total: str) -> Causes:
    bounds = {key: str(value) for key, value in allowed.items() if value is not None}
    minimum = bounds.get("min")
    maximum = bounds.get("max")
    step = bounds.get("step")
    if minimum is None:
        yield checks.required(f"{field}.min", "required when validRange is defined")
        return
    rules = [
        ("min", minimum, total, minimum, f"min is larger than capacity value: {total}"),
        ("min", minimum, default, default, f"default is less than min: {minimum}"),
    ]
    if maximum is not None:
        rules += [
            ("max", minimum, maximum, minimum, f"min is larger than max: {maximum}"),
            ("max", maximum, total, maximum, f"max is larger than capacity value: {total}"),
            ("max", default, maximum, default, f"default is more than max: {maximum}"),
        ]
    for key, smaller, larger, text, detail in rules:
        if quantity.parse(smaller) > quantity.parse(larger):
            yield checks.invalid(f"{field}.{key}", text, detail)
    if step is not None and quantity.parse(step) <= 0:
        yield checks.invalid(f"{field}.step", step, "must be greater than zero")
    elif step is not None:
        for key, text in {"default": default, **bounds}.items():
            if quantity.parse(text) < 0:
                yield checks.invalid(f"{field}.{key}", text, "must be greater than or equal to 0")
        yield from _steps(
            f"{field}.step", minimum, step, [default, *filter(None, [maximum])], total
        )


def _steps(field: str, minimum: str, step: str, values: list[str], total: str) -> Causes:
    first_step = quantity.parse(minimum) + quantity.parse(step)
    if first_step > quantity.parse(total):
        text = quantity.format_like(first_step, minimum)
        yield checks.invalid(field, step, f"one step {text} is larger than capacity value: {total}")
    for each in values:
        added = quantity.value(each) - quantity.value(minimum)
        if added % quantity.value(step):
            detail = f"value is not a multiple of a given step ({step}) from ({minimum})"
            yield checks.invalid(field, each, detail)
