"""Turns the two transcripts of a history into a verdict, and into text for a reader."""

from dataclasses import MISSING, fields
from typing import Any

from pybernetes.primitives.dataclass import dataclass

from .judge import disagreement
from .known import Difference, listed_row
from .outcomes import Record
from .steps import History, Open


@dataclass(frozen=True, slots=True)
class Verdict:
    differs: bool
    text: str


def verdict_on(
    history: History, ours: Record, reference: Record, *, is_rootless: bool = False
) -> Verdict:
    """A history that differs is printed with each step's observations."""
    errors = {"ours": ours.error, "the reference": reference.error}
    differs = False
    rows = []
    lines = []
    played = zip(history.steps, ours.observations, reference.observations, strict=False)
    for index, (step, own, theirs) in enumerate(played):
        lines.append(f"    {format_step(step)}" + (f": {theirs}" if theirs.counts else ""))
        if not (what := disagreement(own, theirs)):
            continue
        if row := listed_row(Difference(history, index, own, theirs, is_rootless)):
            rows.append(row)
            lines.append(f'  listed as "{row}", ours: {own}')
            if isinstance(step, Open):  # the later steps need its connection
                del errors["ours"]
                break
        else:
            differs = True
            lines.append(f"  other {what}, ours: {own}")
    lines += [f"  {side} cannot go on: {error}" for side, error in errors.items() if error]
    if differs or any(errors.values()):
        heading = f"DIFFERS, with {history.protocol} and the backends {', '.join(history.backends)}"
        return Verdict(differs=True, text="\n".join([heading, *lines]))
    listed = ", ".join(f'"{row}"' for row in sorted(set(rows)))
    return Verdict(differs=False, text=f"equal, apart from {listed}" if listed else "equal")


def format_step(step: Any) -> str:
    """Return a step, or a part of one, without the fields that have their defaults."""
    arguments: list[str] = []
    for field in fields(step):
        value = getattr(step, field.name)
        if field.name == "endpoints":
            arguments += map(format_step, value)
        elif field.default is MISSING:
            arguments.append(str(value))
        elif value != field.default:
            arguments.append(f"{field.name}={value}")
    return f"{type(step).__name__}({', '.join(arguments)})"
