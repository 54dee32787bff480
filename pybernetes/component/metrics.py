"""Prometheus metrics: plain counters on the hot path, formatted when scraped.

Counting must be cheap: a service keeps integers and Histograms, and one function per service turns
them into metric families at each scrape. prometheus_client, which pulls in an HTTP server, is
imported at the first scrape.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import cached_property
from itertools import accumulate
from time import perf_counter
from typing import TYPE_CHECKING, Any

from . import log_queue

if TYPE_CHECKING:
    from prometheus_client import ProcessCollector
    from prometheus_client.core import Metric

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
"""The content type of `Metrics.text`."""

DEFAULT_BUCKETS_S = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10)
"""The default buckets of Prometheus' client libraries."""


class Histogram:
    """A histogram with fixed bucket bounds."""

    __slots__ = ("_counts", "_upper_bounds", "sum")

    def __init__(self, limits: Sequence[float]) -> None:
        self._upper_bounds = tuple(limits)
        self._counts = [0] * (len(self._upper_bounds) + 1)  # the last bucket is +Inf
        self.sum = 0.0

    def observe(self, value: float) -> None:
        """Record one observation."""
        self._counts[bisect_left(self._upper_bounds, value)] += 1
        self.sum += value

    @property
    def count(self) -> int:
        """The number of observations."""
        return sum(self._counts)

    def cumulative(self) -> list[tuple[str, float]]:
        """Return each bucket's upper bound and cumulative count."""
        totals = map(float, accumulate(self._counts))
        bounds = (*map(str, self._upper_bounds), "+Inf")
        return list(zip(bounds, totals, strict=True))


class Timings:
    """A histogram of durations for each combination of labels.

    Threads may add to it concurrently.
    """

    def __init__(self, limits_s: Sequence[float]) -> None:
        self._limits_s = limits_s
        self._series: dict[tuple[str, ...], Histogram] = {}

    def add(self, labels: tuple[str, ...], duration_s: float) -> None:
        """Record one duration."""
        histogram = self._series.get(labels)
        if histogram is None:  # another thread may be adding it too
            histogram = self._series.setdefault(labels, Histogram(self._limits_s))
        histogram.observe(duration_s)

    @contextmanager
    def timed(self, *labels: str) -> Iterator[None]:
        """Record the duration of a block, even if it raises."""
        started_s = perf_counter()
        try:
            yield
        finally:
            self.add(labels, perf_counter() - started_s)

    def forget(self, labels: tuple[str, ...]) -> None:
        """Drop the series with these labels."""
        self._series.pop(labels, None)

    def items(self) -> list[tuple[tuple[str, ...], Histogram]]:
        """Return the labels and histogram of every series."""
        return list(self._series.items())


def gauge(name: str, help: str, value: float) -> "Metric":
    """Return a gauge; also used for counters that etcd exposes as gauges."""
    from prometheus_client.core import GaugeMetricFamily

    return GaugeMetricFamily(name, help, value=value)


def counter(name: str, help: str, value: float) -> "Metric":
    """Return a counter; its name ends in `_total`."""
    from prometheus_client.core import CounterMetricFamily

    return CounterMetricFamily(name.removesuffix("_total"), help, value=value)


def histogram(name: str, help: str, value: Histogram) -> "Metric":
    """Return a histogram metric family."""
    from prometheus_client.core import HistogramMetricFamily

    return HistogramMetricFamily(name, help, buckets=value.cumulative(), sum_value=value.sum)


def labelled(
    name: str, help: str, labels: Sequence[str], values: Iterable[tuple[Sequence[str], float]]
) -> "Metric":
    """Return a gauge for each combination of labels; a counter if its name ends in `_total`."""
    from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily

    family: GaugeMetricFamily | CounterMetricFamily
    if name.endswith("_total"):
        family = CounterMetricFamily(name.removesuffix("_total"), help, labels=labels)
    else:
        family = GaugeMetricFamily(name, help, labels=labels)
    for label_values, value in values:
        family.add_metric(label_values, value)
    return family


def labelled_histogram(
    name: str, help: str, labels: Sequence[str], values: Iterable[tuple[Sequence[str], Histogram]]
) -> "Metric":
    """Return a histogram for each combination of labels."""
    from .histogram_family import HistogramFamily

    family = HistogramFamily(name, help, labels)
    for label_values, value in values:
        family.add(label_values, value.cumulative(), value.sum)
    return family


def exposition(families: Iterable["Metric"]) -> bytes:
    """Format metric families in the Prometheus text format, without process metrics."""
    from prometheus_client import generate_latest

    from .histogram_family import HistogramFamily

    parts = []
    for family in families:
        collector: Any = _Collector(family)
        parts.append(generate_latest(collector))
        if isinstance(family, HistogramFamily):
            # This family formats its own samples, so `generate_latest` wrote only its header.
            parts.append("".join(family.lines).encode())
    return b"".join(parts)


class Metrics:
    """The metrics of a process, and of the service that runs in it."""

    def __init__(self, collect: Callable[[], Iterable["Metric"]]) -> None:
        self._collect = collect

    def text(self) -> bytes:
        """Return all metrics in the Prometheus text format."""
        dropped_lines = counter(
            "pybernetes_log_lines_dropped_total",
            "Log lines that were dropped because the output was stalled or closed.",
            log_queue.dropped_lines,
        )
        of_process = [*self._process_collector.collect(), dropped_lines]
        return exposition(of_process) + exposition(self._collect())

    @cached_property
    def _process_collector(self) -> "ProcessCollector":
        from prometheus_client import ProcessCollector

        return ProcessCollector(registry=None)


class _Collector:
    """Adapts one metric family to `generate_latest`."""

    def __init__(self, family: "Metric") -> None:
        self._family = family

    def collect(self) -> Iterable["Metric"]:
        return (self._family,)
