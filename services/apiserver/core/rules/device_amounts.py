"""Validation of device capacities and shared counters in Dynamic Resource Allocation (DRA).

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
    yield from device_rules.validate_list(
        field, items, partial(_validate_counters, name_field="name"), key="name", items_max=SETS_MAX
    )


def consumptions(field: str, items: list[Any]) -> Causes:
    """Validate a device's consumesCounters."""
    rule = partial(_validate_counters, name_field="counterSet")
    yield from device_rules.validate_list(
        field, items, rule, key="counterSet", items_max=CONSUMPTIONS_MAX
    )


def _validate_counters(path: str, counter_set: Json, *, name_field: str) -> Causes:
    """Validate a counter set's name and counters."""
    if not counter_set.get(name_field):
        yield checks.required(f"{path}.{name_field}")
    else:
        yield from checks.named(
            f"{path}.{name_field}", counter_set[name_field], names.dns1123_label_errors
        )
    counters: Mapping[str, Any] = counter_set.get("counters") or {}
    if not counters:
        yield checks.required(f"{path}.counters")
    elif len(counters) > COUNTERS_MAX:
        yield checks.too_many(f"{path}.counters", len(counters), COUNTERS_MAX)
    for name in counters:
        yield from checks.named(f"{path}.counters", name, names.dns1123_label_errors)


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
    values = trees.list_at(policy, "validValues")
    valid_range = policy.get("validRange")
    if values and valid_range is not None:
        detail = (
            'exactly one policy can be specified, cannot specify "validValues" and "validRange" at '
            "the same time"
        )
        yield checks.forbidden(path, detail)
        return
    if not values and valid_range is None:
        return
    key = "validValues" if values else "validRange"
    if policy.get("default") is None:
        yield checks.required(f"{path}.default", f"required when {key} is defined")
        return
    default = str(policy["default"])
    capacity_value = str(capacity_spec["value"])
    if values:
        yield from _validate_values(f"{path}.{key}", values, default, capacity_value)
    else:
        yield from _validate_range(f"{path}.{key}", valid_range, default, capacity_value)


def _validate_values(field: str, values: list[Any], default: str, capacity_value: str) -> Causes:
    """Validate validValues against the policy's default and the device's capacity."""
    amounts = [quantity.parse(str(value)) for value in values]
    for index, amount in enumerate(amounts[1:], 1):
        if amounts[index - 1] > amount:
            detail = "values must be sorted in ascending order"
            yield checks.invalid(f"{field}[{index}]", str(values[index]), detail)
    if len(values) > VALUES_MAX:
        yield checks.too_many(field, len(values), VALUES_MAX)
    for index, amount in enumerate(amounts):
        if amount > quantity.parse(capacity_value):
            detail = f"option is larger than capacity value: {capacity_value}"
            yield checks.invalid(f"{field}[{index}]", str(values[index]), detail)
        if amount in amounts[:index]:
            yield checks.duplicate(f"{field}[{index}]", str(values[index]))
    if quantity.parse(default) not in amounts:
        detail = "default value is not valid according to the requestPolicy"
        yield checks.invalid(field, default, detail)


def _validate_range(field: str, valid_range: Json, default: str, capacity_value: str) -> Causes:
    """Validate validRange against the policy's default and the device's capacity."""
    bounds = {key: str(value) for key, value in valid_range.items() if value is not None}
    minimum = bounds.get("min")
    maximum = bounds.get("max")
    step = bounds.get("step")
    if minimum is None:
        yield checks.required(f"{field}.min", "required when validRange is defined")
        return
    if _exceeds(minimum, capacity_value):
        yield checks.invalid(
            f"{field}.min", minimum, f"min is larger than capacity value: {capacity_value}"
        )
    if _exceeds(minimum, default):
        yield checks.invalid(f"{field}.min", default, f"default is less than min: {minimum}")
    if maximum is not None:
        if _exceeds(minimum, maximum):
            yield checks.invalid(f"{field}.max", minimum, f"min is larger than max: {maximum}")
        if _exceeds(maximum, capacity_value):
            detail = f"max is larger than capacity value: {capacity_value}"
            yield checks.invalid(f"{field}.max", maximum, detail)
        if _exceeds(default, maximum):
            yield checks.invalid(f"{field}.max", default, f"default is more than max: {maximum}")
    if step is None:
        return
    if quantity.parse(step) <= 0:
        yield checks.invalid(f"{field}.step", step, "must be greater than zero")
        return
    for key, text in {"default": default, **bounds}.items():
        if quantity.parse(text) < 0:
            yield checks.invalid(f"{field}.{key}", text, "must be greater than or equal to 0")
    aligned_values = [default, maximum] if maximum else [default]
    yield from _validate_steps(f"{field}.step", minimum, step, aligned_values, capacity_value)


def _exceeds(amount: str, limit: str) -> bool:
    return quantity.parse(amount) > quantity.parse(limit)


def _validate_steps(
    field: str, minimum: str, step: str, values: list[str], capacity_value: str
) -> Causes:
    """Require that minimum + step fits the capacity, and that each value is minimum + n * step."""
    first_step = quantity.parse(minimum) + quantity.parse(step)
    if first_step > quantity.parse(capacity_value):
        text = quantity.format_like(first_step, minimum)
        yield checks.invalid(
            field, step, f"one step {text} is larger than capacity value: {capacity_value}"
        )
    for value in values:
        above_minimum = quantity.value(value) - quantity.value(minimum)
        if above_minimum % quantity.value(step):
            detail = f"value is not a multiple of a given step ({step}) from ({minimum})"
            yield checks.invalid(field, value, detail)
