"""Prometheus' text format: escapes label values, and combines the documents of several workers."""

import re
from typing import Final

_SAMPLE: Final = re.compile(rb"^(\w+)(?:(\{)| )", re.MULTILINE)


def escape_label(value: str) -> str:
    """Return a label's value as it is written between quotes."""
    return value.replace("\\", r"\\").replace('"', r"\"").replace("\n", r"\n")


def with_worker_label(text: bytes, number: int) -> bytes:
    """Add the label `worker` to every sample.

    A sum would fall when one worker restarts, and Prometheus would take all of it for new counts.
    """
    label = b'{worker="%d"' % number
    return _SAMPLE.sub(lambda match: match[1] + label + (b"," if match[2] else b"} "), text)


def merged(text: bytes) -> bytes:
    """Group the samples of concatenated documents by metric family, as the format requires."""
    families: dict[bytes, list[bytes]] = {}
    for family in (b"\n" + text.rstrip()).split(b"\n# HELP ")[1:]:
        help_line, type_line, *samples = family.split(b"\n")
        families.setdefault(type_line, [b"# HELP " + help_line, type_line]).extend(samples)
    return b"".join(line + b"\n" for lines in families.values() for line in lines)
