"""Metric families, and their Prometheus text format. Pure.

A full node has thousands of samples for a few hundred label sets, so each label set is formatted
only once.
"""

from collections.abc import Iterable, Sequence
from math import inf, isinf, isnan
from typing import Final, NamedTuple

from pybernetes.formats.prometheus import escape_label

MILLIS: Final = 1000


class Family(NamedTuple):
    """A metric family; names that end in `_total` are counters."""

    name: str
    help: str
    labels: Sequence[str]
    values: Sequence[tuple[Sequence[str], float, float | None]]
    """Samples: label values, value, and Unix timestamp in seconds (None means now)."""


def text_of(families: Iterable[Family]) -> bytes:
    """Return metrics in Prometheus' text format."""
    lines: list[str] = []
    formatted: dict[tuple[Sequence[str], Sequence[str]], str] = {}
    for name, help, labels, values in families:
        kind = "counter" if name.endswith("_total") else "gauge"
        lines.append(f"# HELP {name} {help}\n# TYPE {name} {kind}")
        for label_values, number, timestamp_s in values:
            key = labels, label_values
            labels_text = formatted.get(key)
            if labels_text is None:
                labels_text = formatted[key] = _format_labels(labels, label_values)
            timestamp = "" if timestamp_s is None else f" {round(timestamp_s * MILLIS)}"
            lines.append(f"{name}{labels_text} {_number(number)}{timestamp}")
    return "\n".join((*lines, "")).encode()


def _format_labels(names: Sequence[str], values: Sequence[str]) -> str:
    pairs = sorted(zip(names, values, strict=True))
    text = ",".join([f'{name}="{escape_label(value)}"' for name, value in pairs])
    return f"{{{text}}}" if text else ""


def _number(value: float) -> str:
    if isnan(value):
        return "NaN"
    if isinf(value):
        return "+Inf" if value == inf else "-Inf"
    return repr(value)
