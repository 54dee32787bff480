"""The callback with which event handlers requeue unschedulable pods that may now fit."""

from typing import Protocol

from ..core.framework import Change


class Wake(Protocol):
    """Retries the unschedulable pods that a change may help."""

    def __call__(self, changes: frozenset[Change], *, claim: str = "") -> None:
        """`claim` restricts the retry to the pods that use it."""
        ...
