"""Writes whose failure does not end the reconcile: the reconciler is told and continues."""

from dataclasses import field

from pybernetes.machinery.dataclass import dataclass

from ..actions import Delete, Patch


@dataclass(slots=True)
class Outcome:
    """What became of a write; known once the reconciler is asked for its next action."""

    error: str = ""
    """Why it was refused."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TryPatch(Patch):
    """A patch that the server may refuse."""

    outcome: Outcome = field(default_factory=Outcome, compare=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class TryEvict(Delete):
    """An eviction, which disruption budgets may refuse."""

    outcome: Outcome = field(default_factory=Outcome, compare=False)
