"""Pressure stall information (PSI) for CPU, memory and I/O. Pure.

Source: the kernel's Documentation/accounting/psi.rst.
"""

from collections.abc import Mapping
from typing import Final

from ..node.stats import PsiData, PsiStats

KINDS: Final = ("cpu", "memory", "io")
_NANOS_PER_MICRO: Final = 1000
_NONE: Final = PsiData(total=0, avg10=0.0, avg60=0.0, avg300=0.0)

Stalls = Mapping[str, PsiStats]
"""PSI statistics by resource (cpu, memory, io), omitting those that the kernel does not report."""


def stalls_of(contents: Mapping[str, str]) -> Stalls:
    """Parse the contents of the pressure files by resource, skipping empty ones."""
    return {kind: _parse(text) for kind, text in contents.items() if text}


def _parse(text: str) -> PsiStats:
    """Parse lines such as `some avg10=0.00 avg60=0.00 avg300=0.00 total=0`."""
    by_line_name = {}
    for line in text.splitlines():
        name, *pairs = line.split()
        values = dict(pair.split("=") for pair in pairs)
        by_line_name[name] = PsiData(
            total=int(values["total"]) * _NANOS_PER_MICRO,
            avg10=float(values["avg10"]),
            avg60=float(values["avg60"]),
            avg300=float(values["avg300"]),
        )
    return PsiStats(full=by_line_name.get("full", _NONE), some=by_line_name.get("some", _NONE))
