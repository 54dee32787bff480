"""The taints that DeviceTaintRules add to devices.

A `rule` is a typed DeviceTaintRule.

Source: Kubernetes pkg/controller/devicetainteviction.
"""

from collections.abc import Iterable
from typing import Any

DeviceId = tuple[str, str, str]
"""Driver, pool and device name."""


def selects(rule: Any, device: DeviceId) -> bool:
    """Whether a rule applies to a device. An empty selector selects all; a missing one, none."""
    selector = rule.spec.device_selector
    if selector is None:
        return False
    driver, pool, name = device
    return (
        selector.driver in (None, driver)
        and selector.pool in (None, pool)
        and selector.device in (None, name)
    )


def taints_of(device: DeviceId, own: Iterable[Any], rules: Iterable[Any]) -> tuple[Any, ...]:
    """Return a device's `own` taints, from its ResourceSlice, and then those of the rules."""
    return (*own, *(rule.spec.taint for rule in rules if selects(rule, device)))
