"""Durations in the format of etcd's flags: 300ms, 1h30m. Pure."""

import re

_UNITS_S = {"ms": 0.001, "s": 1.0, "m": 60.0, "h": 3_600.0}
_PART = re.compile(r"(\d+(?:\.\d+)?)(ms|s|m|h)")


def parse_duration(text: str) -> float:
    """Parse a duration into seconds; raise ValueError if it is malformed."""
    seconds, at = 0.0, 0
    while match := _PART.match(text, at):
        seconds += float(match[1]) * _UNITS_S[match[2]]
        at = match.end()
    if at == 0 or at < len(text):
        raise ValueError(f"{text!r}: must be a duration such as 300ms, 10s or 1h30m")
    return seconds
