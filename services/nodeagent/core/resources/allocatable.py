"""Node allocatable: the capacity minus the system's reservations. Pure.

Source: Kubernetes, pkg/kubelet/cm/node_container_manager_linux.go.
"""

from collections.abc import Mapping
from decimal import Decimal
from typing import Final

from pybernetes.machinery import quantity

from ..node.settings import Settings
from . import thresholds as signals

_KEPT_FREE: Final = {"memory": signals.MEMORY, "ephemeral-storage": signals.NODE_DISK}
"""The eviction signals whose hard thresholds are subtracted from allocatable."""


def allocatable(capacity: Mapping[str, str], settings: Settings) -> dict[str, str]:
    """Return the capacity minus reservations and hard eviction thresholds."""
    found = {}
    for name, amount in capacity.items():
        there = quantity.parse(amount)
        held = reserved(name, settings) + _kept_free(name, there, settings)
        left = max(Decimal(0), there - held)
        found[name] = quantity.format_like(left, amount) if held else amount
    return found


def reserved(name: str, settings: Settings) -> Decimal:
    """Return the sum of kubeReserved and systemReserved for a resource."""
    both = (settings.kube_reserved, settings.system_reserved)
    return sum((quantity.parse(each.get(name, "0")) for each in both), Decimal(0))


def _kept_free(name: str, there: Decimal, settings: Settings) -> int:
    for each in settings.thresholds():
        if each.is_hard and each.signal == _KEPT_FREE.get(name):
            return each.least.of(int(there))
    return 0
