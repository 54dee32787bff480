"""Parses the eviction thresholds of a KubeletConfiguration. Pure.

Source: Kubernetes, pkg/kubelet/eviction/helpers.go and api/types.go.
"""

from collections.abc import Iterator, Mapping
from typing import Final

from pybernetes.machinery import durations, quantity
from pybernetes.primitives.dataclass import dataclass

MEMORY: Final = "memory.available"
PODS_MEMORY: Final = "allocatableMemory.available"
"""Allocatable memory minus the usage of all pods; it shares the threshold of `MEMORY`."""
PIDS: Final = "pid.available"
NODE_DISK: Final = "nodefs.available"
NODE_INODES: Final = "nodefs.inodesFree"
IMAGE_DISK: Final = "imagefs.available"
IMAGE_INODES: Final = "imagefs.inodesFree"
CONTAINER_DISK: Final = "containerfs.available"
CONTAINER_INODES: Final = "containerfs.inodesFree"

SIGNALS: Final = (
    MEMORY,
    PODS_MEMORY,
    PIDS,
    NODE_DISK,
    NODE_INODES,
    IMAGE_DISK,
    IMAGE_INODES,
    CONTAINER_DISK,
    CONTAINER_INODES,
)
DEFAULT_HARD: Final[Mapping[str, str]] = {
    MEMORY: "100Mi",
    NODE_DISK: "10%",
    NODE_INODES: "5%",
    IMAGE_DISK: "15%",
    IMAGE_INODES: "5%",
}
_DISABLING_VALUES: Final = ("0%", "100%")
"""The values that disable a threshold."""
_NANOS_PER_S: Final = 1e9


@dataclass(frozen=True, slots=True)
class Amount:
    """An absolute quantity, or a fraction of the capacity."""

    units: int = 0
    """The absolute quantity, in bytes, inodes or processes."""
    share: float = 0.0
    """The fraction of the capacity, such as 0.1 for "10%". If it is 0, `units` applies."""

    def of(self, capacity: int) -> int:
        """Return the absolute amount for a given capacity."""
        return int(capacity * self.share) if self.share else self.units


@dataclass(frozen=True, slots=True)
class Threshold:
    """An eviction threshold, which is met when the signal falls below `minimum`."""

    signal: str
    minimum: Amount
    grace_s: float = 0.0
    """How long the threshold must be met; 0 evicts at once, without a pod grace period."""
    reclaim: Amount = Amount()
    """evictionMinimumReclaim: the margin above `minimum` at which eviction stops."""

    @property
    def is_hard(self) -> bool:
        return not self.grace_s


def thresholds(
    hard: Mapping[str, str],
    soft: Mapping[str, str],
    graces: Mapping[str, str],
    reclaims: Mapping[str, str],
) -> tuple[Threshold, ...]:
    """Parse the eviction settings of a KubeletConfiguration. ValueError names the field.

    The arguments are evictionHard, evictionSoft, evictionSoftGracePeriod and
    evictionMinimumReclaim. Each maps signals to texts, as in `{"memory.available": "100Mi"}`.

    Kubernetes: `ParseThresholdConfig`, `UpdateContainerFsThresholds`.
    """
    grace_periods = dict(_parse_grace_periods(graces))
    minimum_reclaims = {
        signal: _parse_amount("evictionMinimumReclaim", signal, text)
        for signal, text in reclaims.items()
    }
    parsed = []
    for signal, text in hard.items():
        if text not in _DISABLING_VALUES:
            minimum = _parse_positive("evictionHard", signal, text)
            reclaim = minimum_reclaims.get(signal, Amount())
            parsed.append(Threshold(signal, minimum, reclaim=reclaim))
    for signal, text in soft.items():
        if signal not in grace_periods:
            raise ValueError(f"evictionSoftGracePeriod.{signal}: required for a soft threshold")
        if text not in _DISABLING_VALUES:
            minimum = _parse_positive("evictionSoft", signal, text)
            reclaim = minimum_reclaims.get(signal, Amount())
            grace_s = grace_periods[signal]
            parsed.append(Threshold(signal, minimum, grace_s=grace_s, reclaim=reclaim))
    allocatable = [
        Threshold(PODS_MEMORY, threshold.minimum, reclaim=threshold.reclaim)
        for threshold in parsed
        if threshold.signal == MEMORY and threshold.is_hard
    ]
    # The kubelet ignores thresholds for containerfs, which is either nodefs or imagefs.
    ignored = (CONTAINER_DISK, CONTAINER_INODES)
    return (*(threshold for threshold in parsed if threshold.signal not in ignored), *allocatable)


def _parse_grace_periods(periods: Mapping[str, str]) -> Iterator[tuple[str, float]]:
    for signal, text in periods.items():
        path = _checked_field_path("evictionSoftGracePeriod", signal)
        try:
            seconds = durations.parse(text) / _NANOS_PER_S
        except ValueError as error:
            raise ValueError(f"{path}: {error}") from error
        if seconds < 0:
            raise ValueError(f"{path}: must be a positive value, got {text}")
        yield signal, seconds


def _parse_positive(field: str, signal: str, text: str) -> Amount:
    amount = _parse_amount(field, signal, text)
    if amount == Amount():
        raise ValueError(f"{field}.{signal}: must be positive, got {text}")
    return amount


def _parse_amount(field: str, signal: str, text: str) -> Amount:
    path = _checked_field_path(field, signal)
    try:
        if text.endswith("%"):
            amount = Amount(share=float(text.removesuffix("%")) / 100)
        else:
            amount = Amount(quantity.value(text))
    except ValueError as error:
        raise ValueError(f"{path}: {error}") from error
    if amount.units < 0 or not 0 <= amount.share <= 1:
        raise ValueError(f"{path}: must be positive and at most 100%, got {text}")
    return amount


def _checked_field_path(field: str, signal: str) -> str:
    """Return a setting's path for messages. Raises ValueError if the signal is unknown."""
    if signal not in SIGNALS:
        raise ValueError(f"{field}.{signal}: unsupported eviction signal")
    return f"{field}.{signal}"
