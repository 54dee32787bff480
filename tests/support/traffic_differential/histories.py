"""Generates a history from a seed. The seeds take the themes in turn.

A step's outcomes must not depend on timing or on a random choice of the proxy, apart from the
counts of a `Sample`. A Service has at most four endpoints, so that a sample meets each.
"""

from collections.abc import Callable

from . import connection_themes, service_themes
from .script import Script
from .steps import History

THEMES: dict[str, Callable[[Script], None]] = {
    "balancing": service_themes.balancing,
    "readiness": service_themes.readiness,
    "types": service_themes.types,
    "slices": service_themes.slices,
    "names": service_themes.names,
    "affinity": service_themes.affinity,
    "connections": connection_themes.connections,
    "flows": connection_themes.flows,
    "silence": connection_themes.silence,
    "timeouts": connection_themes.timeouts,
}


def generate(seed: int) -> History:
    theme = [*THEMES][seed % len(THEMES)]
    script = Script(seed)
    THEMES[theme](script)
    return script.history(theme)
