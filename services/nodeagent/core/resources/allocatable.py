"""Node allocatable: the capacity minus the system's reservations. Pure.

Source: Kubernetes, pkg/kubelet/cm/node_container_manager_linux.go.
"""

from collections.abc import Mapping
from decimal import Decimal
from typing import Final

from pybernetes.machinery import quantity

from ..node.settings import Settings
from . import thresholds as signals

_EVICTION_SIGNALS: Final = {"memory": signals.MEMORY, "ephemeral-storage": signals.NODE_DISK}
"""The eviction signals whose hard thresholds are subtracted from allocatable."""


def allocatable(capacity: Mapping[str, str], settings: Settings) -> dict[str, str]:
    """Return the capacity minus reservations and hard eviction thresholds."""
    amounts = {}
    for name, amount in capacity.items():
        total = quantity.parse(amount)
        withheld = reserved(name, settings) + _eviction_reserve(name, total, settings)
        remaining = max(Decimal(0), total - withheld)
        amounts[name] = quantity.format_like(remaining, amount) if withheld else amount
    return amounts


def reserved(name: str, settings: Settings) -> Decimal:
    """Return the sum of kubeReserved and systemReserved for a resource."""
    reservations = (settings.kube_reserved, settings.system_reserved)
    return sum((quantity.parse(amounts.get(name, "0")) for amounts in reservations), Decimal(0))


def _eviction_reserve(name: str, total: Decimal, settings: Settings) -> int:
    """Return a resource's hard eviction threshold, which may be a percentage of `total`; or 0."""
    for threshold in settings.thresholds():
        if threshold.is_hard and threshold.signal == _EVICTION_SIGNALS.get(name):
            return threshold.minimum.of(int(total))
    return 0
