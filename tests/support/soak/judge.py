"""Decides whether a series of measurements levels off. Pure.

The series is cut into three windows. It grows if its minimum and its maximum both rise from each
window to the next. So neither a sawtooth (a log between snapshots) nor one step (a cache that
fills) is a leak.
"""

from collections.abc import Mapping, Sequence
from enum import StrEnum
from itertools import pairwise
from typing import Final

from pybernetes.machinery.dataclass import dataclass

MEMORY: Final = "memory MiB"
DISK: Final = "disk MiB"
DESCRIPTORS: Final = "file descriptors"

NOISE: Final[Mapping[str, float]] = {MEMORY: 1.0, DISK: 0.02, DESCRIPTORS: 1.0}
"""The noise threshold per measure: smaller increases between windows are ignored."""
SWING_SHARE: Final = 0.25
"""An increase must also exceed this fraction of a window's range, because sampling misses a
sawtooth's peaks.
"""

WINDOWS: Final = 3
WINDOW_SAMPLES_MIN: Final = 5


class Verdict(StrEnum):
    """The trend of a series."""

    LEVEL = "level"
    GROWS = "GROWS"
    TOO_SHORT = "too short to tell"


@dataclass(frozen=True, slots=True)
class Trend:
    """A verdict, and the maximum of each window."""

    verdict: Verdict
    peaks: tuple[float, ...]


def judge(measure: str, samples: Sequence[float]) -> Trend:
    """Return the trend of samples that were taken after equal amounts of work."""
    size = len(samples) // WINDOWS
    if size < WINDOW_SAMPLES_MIN:
        return Trend(Verdict.TOO_SHORT, (max(samples),))
    recent = samples[-size * WINDOWS :]
    windows = [recent[start : start + size] for start in range(0, len(recent), size)]
    noise = max(NOISE[measure], SWING_SHARE * min(max(window) - min(window) for window in windows))
    grows = all(
        min(min(later) - min(earlier), max(later) - max(earlier)) > noise
        for earlier, later in pairwise(windows)
    )
    return Trend(Verdict.GROWS if grows else Verdict.LEVEL, tuple(map(max, windows)))
