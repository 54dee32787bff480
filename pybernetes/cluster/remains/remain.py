"""The description of one remain."""

from collections.abc import Callable
from typing import NamedTuple


class Remain(NamedTuple):
    """Something other than a process that a cluster has on the host."""

    description: str
    remove: Callable[[], None]
    """Raises OSError. It is no error if the thing has gone meanwhile."""
    needs_later_ones: bool = False
    """Whether the remains that follow it must stay while it does, as they lead to it."""
