"""What `trigger.py` passes on to the enforcer."""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from ..config import Config
from ..core.compiler import Compiler
from ..core.table import Front
from ..relay.engine import Engine
from ..relay.listeners import Listeners


class Parts(NamedTuple):
    """The parts of the proxy that the enforcer uses."""

    config: Config
    engine: Engine
    listeners: Listeners
    compiler: Compiler
    outside_servers: Callable[[], Iterable[Front]]
    """Returns the proxy's own servers that count as the OUTSIDE, such as the gateway."""
