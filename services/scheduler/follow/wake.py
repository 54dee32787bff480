"""The callback with which event handlers requeue unschedulable pods that may now fit."""

from typing import Protocol

from ..core.framework import Change


class Wake(Protocol):
    """Has refused pods tried again for which a change may help."""

    def __call__(self, changes: frozenset[Change], *, claim: str = "") -> None:
        """`claim`: it can help only pods that use it."""
        ...
