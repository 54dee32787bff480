"""Writes labelled histograms in Prometheus' text format; loaded with the first scrape.

prometheus_client builds a sample and formats all labels for every bucket. For the API server's
thousands of buckets that would block the event loop for over 100 ms. Here the labels of a series
are formatted once.
"""

from collections.abc import Iterable, Sequence

from prometheus_client.core import Metric

from pybernetes.formats.prometheus import escape_label


class HistogramFamily(Metric):
    """A histogram metric that holds finished text in `lines`, instead of the usual `samples`."""

    def __init__(self, name: str, help: str, labels: Sequence[str]) -> None:
        super().__init__(name, help, "histogram")
        self._labels = labels
        self.lines: list[str] = []

    def add(
        self, label_values: Iterable[str], buckets: Sequence[tuple[str, float]], total: float
    ) -> None:
        """Add the series with these label values.

        `buckets` are pairs of an upper bound and a cumulative count, and end with +Inf. `total` is
        the sum of all observed values.
        """
        name = self.name
        pairs = sorted(zip(self._labels, label_values, strict=True))
        texts = {label: f'{label}="{escape_label(value)}"' for label, value in pairs}
        # Labels are sorted, so the bucket's bound, `le`, goes between the others.
        before = "".join(f"{text}," for label, text in texts.items() if label < "le")
        after = "".join(f",{text}" for label, text in texts.items() if label > "le")
        for bound, count in buckets:
            self.lines.append(f'{name}_bucket{{{before}le="{bound}"{after}}} {count}\n')
        label_text = "{" + ",".join(texts.values()) + "}" if texts else ""
        _, observations = buckets[-1]
        self.lines.append(f"{name}_count{label_text} {observations}\n")
        self.lines.append(f"{name}_sum{label_text} {total}\n")
