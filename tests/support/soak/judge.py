"""Decides whether a series of measurements levels off. Pure.

The samples are taken after equal amounts of work, so the speed of the host does not matter. The
series is cut into quarters, and the first is ignored as warm-up. It grows if its low and its high
values both rise from each other quarter to the next. So neither a sawtooth (a log between
snapshots), nor one step (a cache that fills), nor a spike is a leak, and a spike hides none.
"""

from collections.abc import Sequence
from enum import StrEnum
from itertools import pairwise
from typing import Final

from pybernetes.primitives.dataclass import dataclass

SWING_SHARE: Final = 0.25
"""An increase must also exceed this fraction of a window's range, because sampling misses a
sawtooth's peaks.
"""
OUTLIERS_SHARE: Final = 0.1
"""The fraction of a window's samples that is ignored at each end of its range."""

WINDOWS: Final = 4
WINDOW_SAMPLES_MIN: Final = 5
SAMPLES_MIN: Final = WINDOWS * WINDOW_SAMPLES_MIN


class Verdict(StrEnum):
    """The trend of a series."""

    LEVEL = "level"
    GROWS = "GROWS"
    TOO_SHORT = "too short to tell"


@dataclass(frozen=True, slots=True)
class Trend:
    """A verdict, and the high value of each window."""

    verdict: Verdict
    peaks: tuple[float, ...]


def judge(samples: Sequence[float], noise: float) -> Trend:
    """Return the trend of a series. Increases of up to `noise` between windows are ignored."""
    if len(samples) < SAMPLES_MIN:
        return Trend(Verdict.TOO_SHORT, (max(samples),))
    size = len(samples) // WINDOWS
    recent = samples[-size * WINDOWS :]
    outliers = int(size * OUTLIERS_SHARE)
    windows = [sorted(recent[start : start + size]) for start in range(0, len(recent), size)]
    ranges = [(window[outliers], window[-1 - outliers]) for window in windows]
    noise = max(noise, SWING_SHARE * min(high - low for low, high in ranges[1:]))
    grows = all(
        min(next_low - low, next_high - high) > noise
        for (low, high), (next_low, next_high) in pairwise(ranges[1:])
    )
    return Trend(Verdict.GROWS if grows else Verdict.LEVEL, tuple(high for _, high in ranges))
