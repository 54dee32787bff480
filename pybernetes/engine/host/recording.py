"""Whether this process records the owners of images and volumes, for the tracer to show.

It is decided once, so a node agent's containers agree with its files until the agent restarts.
"""

from pybernetes.machinery.host_restrictions import Restriction

from .privileges import is_root

cause: Restriction | None = None
"""Why containers run under the tracer; None if they do not, and before `detect`."""


def detect() -> None:
    """Probe the host. Only the process runtime and the programs that store files for it do."""
    from . import restrictions  # Linux only

    global cause
    found = None if is_root() else restrictions.restriction(network=False)
    cause = found if found and restrictions.can_trace() else None


def is_on() -> bool:
    """Return whether new files get a record instead of their owner."""
    return cause is not None
