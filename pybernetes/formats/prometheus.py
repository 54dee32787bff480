"""Prometheus' text format: escapes label values, and combines the documents of several workers."""

import re
from typing import Final

_SAMPLE: Final = re.compile(rb"^(?P<metric>\w+)(?:(?P<labels>\{)| )", re.MULTILINE)
"""The start of a sample's line, up to its labels or its value."""


def escape_label(value: str) -> str:
    """Return a label's value as it is written between quotes."""
    return value.replace("\\", r"\\").replace('"', r"\"").replace("\n", r"\n")


def with_worker_label(text: bytes, number: int) -> bytes:
    """Add the label `worker` to every sample.

    Summing the workers' samples would not do. The sum falls when one worker restarts. Prometheus
    would take that for a counter reset, and count the other workers' totals a second time.
    """
    label = b'{worker="%d"' % number

    def add_label(sample: re.Match[bytes]) -> bytes:
        # `up{job="a"} 1` becomes `up{worker="0",job="a"} 1`, and `up 1` becomes `up{worker="0"} 1`.
        return sample["metric"] + label + (b"," if sample["labels"] else b"} ")

    return _SAMPLE.sub(add_label, text)


def merged(text: bytes) -> bytes:
    """Group the samples of concatenated documents by metric family, as the format requires."""
    families: dict[bytes, list[bytes]] = {}
    # Each family is a `# HELP` line, a `# TYPE` line that names it, and then its samples.
    for family in (b"\n" + text.rstrip()).split(b"\n# HELP ")[1:]:
        help_line, type_line, *samples = family.split(b"\n")
        families.setdefault(type_line, [b"# HELP " + help_line, type_line]).extend(samples)
    return b"".join(line + b"\n" for lines in families.values() for line in lines)
