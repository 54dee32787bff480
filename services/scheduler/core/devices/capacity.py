"""Consumable capacity: how much of a shared device's capacity a request takes.

Source: structured/internal/incubating/consumable_capacity.go.
"""

from collections.abc import Mapping
from decimal import Decimal

from pybernetes.api.resource_v1 import CapacityRequestPolicy, Device, DeviceCapacity
from pybernetes.machinery import quantity

Amounts = Mapping[str, Decimal]


def consumption(
    device: Device, requests: Mapping[str, str] | None, used: Amounts
) -> dict[str, str] | None:
    """Return a request's consumption of each capacity; None if it cannot be satisfied.

    `requests` and the result map names to quantities, as in `{"memory": "1Gi"}`. `used` is what
    other allocations already take of the device.

    Kubernetes: `CmpRequestOverCapacity`.
    """
    requested = requests or {}
    if not requested.keys() <= device.capacity.keys():
        return None
    amounts = {}
    for name, capacity in device.capacity.items():
        amount = _round_up(requested.get(name), capacity)
        total = quantity.parse(amount) + used.get(name, Decimal())
        if not _is_allowed(amount, capacity.request_policy):
            return None
        if total > quantity.parse(capacity.value):
            return None
        if quantity.parse(amount) < 0:  # it would let other claims overbook the device
            return None
        amounts[name] = amount
    return amounts


def _round_up(requested: str | None, capacity: DeviceCapacity) -> str:
    """Round a request up to an allowed amount; without one, use the default or full capacity.

    Kubernetes: `calculateConsumedCapacity`.
    """
    policy = capacity.request_policy
    if requested is None:
        return policy.default if policy is not None and policy.default else capacity.value
    if policy is None:
        return requested
    amount = quantity.parse(requested)
    if policy.valid_range is not None and policy.valid_range.min is not None:
        minimum = quantity.parse(policy.valid_range.min)
        if amount <= minimum:
            return policy.valid_range.min
        if (step := quantity.value(policy.valid_range.step or "0")) <= 0:
            return requested
        # Round up to the next `minimum + n * step`. `quantity.value` gives a whole number.
        above_minimum = quantity.value(requested) - int(minimum)
        steps = (above_minimum + step - 1) // step
        return quantity.format_like(minimum + steps * step, policy.valid_range.min)
    sufficient = (valid for valid in policy.valid_values if amount <= quantity.parse(valid))
    return next(sufficient, requested)


def _is_allowed(amount: str, policy: CapacityRequestPolicy | None) -> bool:
    """Whether an amount is the policy's default, in its range, or one of its values.

    Kubernetes: `violatesPolicy`, negated.
    """
    if policy is None or amount == policy.default:
        return True
    value = quantity.parse(amount)
    if (allowed := policy.valid_range) is not None:
        if allowed.max is not None and value > quantity.parse(allowed.max):
            return False
        minimum = quantity.value(allowed.min or "0")
        step = quantity.value(allowed.step or "0")  # a stored slice may have a step of 0
        return step <= 0 or (int(value) - minimum) % step == 0
    values = policy.valid_values
    return not values or any(value == quantity.parse(valid) for valid in values)
