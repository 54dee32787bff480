from collections.abc import Iterator

import pytest
from prometheus_client.core import HistogramMetricFamily, Metric

from pybernetes.component.metrics import (
    Histogram,
    Metrics,
    counter,
    exposition,
    gauge,
    histogram,
    labelled,
    labelled_histogram,
)


def test_histogram_buckets_are_cumulative() -> None:
    latency = Histogram((0.1, 1.0))
    for value in (0.05, 0.1, 0.5, 7.0):
        latency.observe(value)
    assert latency.cumulative() == [("0.1", 2), ("1.0", 3), ("+Inf", 4)]
    assert latency.sum == 7.65


def test_metrics_are_collected_at_scrape_time() -> None:
    writes = 0
    latency = Histogram((0.5,))

    def collect() -> Iterator[Metric]:
        yield counter("writes_total", "Writes.", writes)
        yield gauge("proposals_total", "A gauge that is called a total.", writes * 2)
        yield labelled("id", "Who.", ("server",), [(("a",), 1)])
        yield histogram("taken_seconds", "How long.", latency)

    metrics = Metrics(collect)
    before = metrics.text().decode().splitlines()
    writes = 7
    latency.observe(0.25)
    after = metrics.text().decode().splitlines()
    assert "writes_total 0.0" in before
    assert "# TYPE proposals_total gauge" in after
    for line in (
        "writes_total 7.0",
        "proposals_total 14.0",
        'id{server="a"} 1.0',
        'taken_seconds_bucket{le="0.5"} 1.0',
        "taken_seconds_count 1.0",
        "taken_seconds_sum 0.25",
    ):
        assert line in after
    assert any(line.startswith("process_resident_memory_bytes") for line in after)


@pytest.mark.parametrize("labels", [{}, {"verb": 'a"\\\né{}', "code": "", "level": "x", "k": "y"}])
def test_labelled_histogram_output_matches_prometheus_client(labels: dict[str, str]) -> None:
    latency = Histogram((0.5, 1, 2.0))
    for value in (0.25, 1.5, 7):
        latency.observe(value)
    expected = HistogramMetricFamily("taken_seconds", "How long.", labels=list(labels))
    expected.add_metric(list(labels.values()), latency.cumulative(), latency.sum)
    actual = labelled_histogram(
        "taken_seconds", "How long.", [*labels], [([*labels.values()], latency)]
    )
    assert exposition([actual]) == exposition([expected])
