"""Writes whose failure does not abort the reconcile of an autoscaler.

A reconciler yields one of these, and then reads its `outcome`, which
`loops/autoscaling/attempts.py` has filled in meanwhile.
"""

from dataclasses import field

from pybernetes.primitives.dataclass import dataclass

from ..actions import Delete, Patch


@dataclass(slots=True)
class Outcome:
    """The result of a write; filled in before the reconciler's generator is resumed."""

    error: str = ""
    """The API server's error message; empty on success."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TryPatch(Patch):
    """A patch that the server may refuse."""

    outcome: Outcome = field(default_factory=Outcome, compare=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class TryEvict(Delete):
    """An eviction, which a PDB may refuse."""

    outcome: Outcome = field(default_factory=Outcome, compare=False)
