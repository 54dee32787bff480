"""The VPA recommender: computes container requests from observed usage.

CPU is sampled continuously, memory by its daily peak. The target is the 90th percentile plus a
margin. The bounds start wide and narrow as the history grows.

Source: kubernetes/autoscaler, vertical-pod-autoscaler/pkg/recommender/{logic,model}.
"""

from dataclasses import field, replace
from datetime import datetime, timedelta

from pybernetes.machinery import quantity
from pybernetes.primitives.dataclass import dataclass

from .histogram import Buckets, Histogram

CPU_CORES = Buckets(first=0.001, max_value=1_000)
MEMORY_BYTES = Buckets(first=1e7, max_value=1e12)

TARGET_PERCENTILE = 0.9
LOWER_PERCENTILE = 0.5
UPPER_PERCENTILE = 0.95
MARGIN = 0.15
POD_CPU_MILLI_MIN = 25
POD_MEMORY_BYTES_MIN = 250 << 20
"""Per-pod minimums, split among the containers."""

PEAK_PERIOD = timedelta(days=1)
SAMPLES_A_DAY = 24 * 60
OOM_RATIO = 1.2
OOM_BYTES_MIN = 100 << 20
"""The minimum memory increase after an OOM kill."""

AMOUNT_MAX = 10**14
"""The maximum resource amount, in millicores or bytes. Source: MaxResourceAmount."""

Resources = dict[str, str]


@dataclass(frozen=True, slots=True)
class Usage:
    """The aggregated usage of all containers with the same name."""

    cpu: Histogram = field(default_factory=lambda: Histogram(CPU_CORES))
    memory: Histogram = field(default_factory=lambda: Histogram(MEMORY_BYTES))
    first: datetime | None = None
    """The time of the first sample."""
    last: datetime | None = None
    samples: int = 0

    def with_cpu(self, cores: float, sampled_at: datetime) -> Usage:
        """Return the usage with a CPU sample added."""
        first = min(self.first or sampled_at, sampled_at)
        last = max(self.last or sampled_at, sampled_at)
        cpu = self.cpu.plus(cores, sampled_at)
        return replace(self, cpu=cpu, first=first, last=last, samples=self.samples + 1)

    @property
    def days(self) -> float:
        """The history's length in days: the time from the first sample to the last.

        It is capped at one minute per sample, so that a sparse history counts as a short one.
        """
        if self.first is None or self.last is None:
            return 0.0
        return min((self.last - self.first) / timedelta(days=1), self.samples / SAMPLES_A_DAY)


@dataclass(frozen=True, slots=True)
class Peak:
    """A container's peak memory usage in its current 24-hour interval."""

    until: datetime
    """The end of the interval. It is also the peak's timestamp in the memory histogram."""
    used: int = 0
    oom: int = 0
    """The estimated memory need after an OOM kill."""

    @property
    def bytes(self) -> int:
        return max(self.used, self.oom)


def with_memory(
    usage: Usage,
    peak: Peak | None,
    sample_bytes: int,
    sampled_at: datetime,
    *,
    is_oom: bool = False,
) -> tuple[Usage, Peak]:
    """Return the usage and the container's peak after a memory sample.

    The histogram holds one peak per container and day, so a higher sample replaces that day's
    entry.
    """
    peak = peak or Peak(until=sampled_at)  # already over, so the first sample begins a day
    memory = usage.memory
    if sampled_at >= peak.until:  # a new day begins
        # Advance by whole days, to the first end of an interval that is after the sample.
        periods = (sampled_at - peak.until) // PEAK_PERIOD + 1
        peak = Peak(peak.until + periods * PEAK_PERIOD)
    elif sample_bytes <= peak.bytes:
        return usage, peak
    elif peak.bytes:  # take this day's previous peak out of the histogram
        memory = memory.minus(peak.bytes, peak.until)
    peak = replace(peak, oom=sample_bytes) if is_oom else replace(peak, used=sample_bytes)
    return replace(usage, memory=memory.plus(sample_bytes, peak.until)), peak


def needed_after_oom(requested: int, peak: Peak | None) -> int:
    """Estimate how much memory an OOM-killed container needed."""
    baseline = max(requested, peak.used if peak else 0)
    return max(baseline + OOM_BYTES_MIN, int(baseline * OOM_RATIO))


@dataclass(frozen=True, slots=True)
class Recommendation:
    """The recommended requests for one container."""

    target: Resources
    lower: Resources
    upper: Resources


def recommend(usage: Usage, container_count: int) -> Recommendation:
    """Return the recommendation for one container of a pod."""
    days = usage.days
    # Both factors approach 1 as the history grows; after one day they are 2 and 0.998.
    upper_factor = 1 + 1 / days if days else float("inf")
    lower_factor = (1 + 0.001 / days) ** -2 if days else 0.0
    return Recommendation(
        target=_resources(usage, TARGET_PERCENTILE, factor=1, container_count=container_count),
        lower=_resources(
            usage, LOWER_PERCENTILE, factor=lower_factor, container_count=container_count
        ),
        upper=_resources(
            usage, UPPER_PERCENTILE, factor=upper_factor, container_count=container_count
        ),
    )


def _resources(usage: Usage, percentile: float, factor: float, container_count: int) -> Resources:
    """Return a usage percentile with the margin, times `factor`, but at least the minimum."""
    cpu_milli = usage.cpu.percentile(percentile) * 1_000 * (1 + MARGIN)
    memory_bytes = usage.memory.percentile(percentile) * (1 + MARGIN)
    cpu = max(_scaled(cpu_milli, factor), POD_CPU_MILLI_MIN // container_count)
    memory = max(_scaled(memory_bytes, factor), POD_MEMORY_BYTES_MIN // container_count)
    return {"cpu": quantity.canonical(f"{cpu}m"), "memory": quantity.canonical(memory)}


def _scaled(amount: float, factor: float) -> int:
    """Multiply, up to AMOUNT_MAX. Zero stays zero even if the factor is infinite."""
    return int(min(amount * factor, AMOUNT_MAX)) if amount else 0
