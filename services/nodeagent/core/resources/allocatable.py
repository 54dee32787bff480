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
"""Of these so much stays free that no pod has to go."""


def allocatable(capacity: Mapping[str, str], settings: Settings) -> dict[str, str]:
    """Return what pods may request of what there is."""
    found = {}
    for name, amount in capacity.items():
        there = quantity.parse(amount)
        held = reserved(name, settings) + _kept_free(name, there, settings)
        left = max(Decimal(0), there - held)
        found[name] = quantity.format_like(left, amount) if held else amount
    return found


def reserved(name: str, settings: Settings) -> Decimal:
    """Return how much of a resource is kept for the node's own programs."""
    both = (settings.kube_reserved, settings.system_reserved)
    return sum((quantity.parse(each.get(name, "0")) for each in both), Decimal(0))


def _kept_free(name: str, there: Decimal, settings: Settings) -> int:
    for each in settings.thresholds():
        if each.is_hard and each.signal == _KEPT_FREE.get(name):
            return each.least.of(int(there))
    return 0
