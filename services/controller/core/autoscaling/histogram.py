"""Decaying histograms, in which older samples weigh less. The VPA keeps resource usage in them.

Instead of reducing all old weights as time passes, each new sample gets a larger weight: twice as
much for each `HALF_LIFE` since a reference time.

Source: kubernetes/autoscaler, vertical-pod-autoscaler/pkg/recommender/util.
"""

import math
from collections.abc import Mapping
from dataclasses import field, replace
from datetime import UTC, datetime, timedelta

from pybernetes.primitives.dataclass import dataclass

HALF_LIFE = timedelta(days=1)
"""The weight of a sample halves in this time."""

GROWTH = 1.05
"""Each bucket is 5 % wider than the previous one, which sets the precision of percentiles."""

EXPONENT_MAX = 100
"""Weights grow exponentially with time; beyond this exponent all are rescaled to avoid overflow."""

WEIGHT_MIN = 1e-5
"""Buckets with less weight are dropped: this is below the weight of a two-week-old sample."""

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class Buckets:
    """Exponential bucket boundaries."""

    first: float
    """Width of the first bucket."""
    max_value: float
    """Larger values fall into the last bucket."""

    def index(self, value: float) -> int:
        """Return the number of the bucket that holds a value; the inverse of `start`."""
        value = min(value, self.max_value)
        if value < self.first:
            return 0
        return int(math.log(value * (GROWTH - 1) / self.first + 1, GROWTH))

    def start(self, index: int) -> float:
        """Return the smallest value in a bucket."""
        # This is the sum of the earlier buckets' widths: first, first * GROWTH, and so on.
        return self.first * float(GROWTH**index - 1) / (GROWTH - 1)


@dataclass(frozen=True, slots=True)
class Histogram:
    """Weights of samples, by bucket."""

    buckets: Buckets
    weights: Mapping[int, float] = field(default_factory=dict)
    since: datetime = _EPOCH
    """The reference time: a sample taken then has weight 1."""

    def plus(self, value: float, sampled_at: datetime) -> Histogram:
        """Return the histogram with a sample added."""
        return self._with_weight(value, sampled_at, 1.0)

    def minus(self, value: float, sampled_at: datetime) -> Histogram:
        """Return the histogram with an existing sample removed."""
        return self._with_weight(value, sampled_at, -1.0)

    def percentile(self, share: float) -> float:
        """Return a value that this share of the samples does not exceed; 0 if there is none."""
        if not self.weights:
            return 0.0
        threshold = share * sum(self.weights.values())
        cumulative = 0.0
        for index in sorted(self.weights):
            cumulative += self.weights[index]
            if cumulative >= threshold:
                break
        return self.buckets.start(index + 1)  # the end of the bucket that reached the threshold

    def _with_weight(self, value: float, sampled_at: datetime, weight: float) -> Histogram:
        histogram = self
        if (sampled_at - self.since) / HALF_LIFE > EXPONENT_MAX:
            histogram = self._rebased(sampled_at)
        index = self.buckets.index(value)
        weight *= 2 ** ((sampled_at - histogram.since) / HALF_LIFE)
        weights = {**histogram.weights, index: histogram.weights.get(index, 0.0) + weight}
        if weights[index] < WEIGHT_MIN:
            del weights[index]
        return replace(histogram, weights=weights)

    def _rebased(self, sampled_at: datetime) -> Histogram:
        """Return the same histogram with its reference time shifted towards `sampled_at`."""
        half_lives = math.floor((sampled_at - self.since) / HALF_LIFE)
        scaled = {index: weight * 2.0**-half_lives for index, weight in self.weights.items()}
        weights = {index: weight for index, weight in scaled.items() if weight >= WEIGHT_MIN}
        return replace(self, weights=weights, since=self.since + half_lives * HALF_LIFE)
