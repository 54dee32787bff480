"""Reads values from a scrape in Prometheus' text format."""

from prometheus_client.parser import text_string_to_metric_families


class Scrape:
    """The samples of one response of /metrics."""

    def __init__(self, text: str) -> None:
        families = text_string_to_metric_families(text)
        self._samples = [sample for family in families for sample in family.samples]

    def sum(self, metric: str, /, **labels: str) -> float:
        """Return the sum of the samples of that name that have these labels; 0 without any."""
        return sum(
            each.value
            for each in self._samples
            if each.name == metric and labels.items() <= each.labels.items()
        )

    def values(self, metric: str, label: str) -> set[str]:
        """Return the values that a label has in the samples of that name."""
        return {each.labels[label] for each in self._samples if each.name == metric}
