"""Tries what containers need of the host, in a process that is thrown away.

Our own programs fork that process. A user's program, such as pytest, may have threads, which make
a fork unsafe. It runs this module as a program instead, which prints the result.
"""

import sys
from typing import Final

from pybernetes import own_process
from pybernetes.linux import namespaces

from ..shim import namespace_probe
from .privileges import is_root

NAMESPACES: Final = "namespaces"
NAMESPACES_WITH_NETWORK: Final = "namespaces-with-network"
"""The result of these two probes is one of those in `namespace_probe`."""
TRACER: Final = "tracer"
"""The result is 1 if the tracer works, and otherwise 0."""


def run(probe: str) -> int:
    """Return the result of a probe."""
    if not own_process.is_claimed:
        import subprocess  # our own programs do not need it here

        return int(subprocess.check_output((*own_process.command(__name__), probe)))
    if probe == TRACER:
        from ..shim.traced import tracer  # imported lazily, since few hosts need it

        return int(tracer.is_allowed())
    extra_flags = namespaces.NET if probe == NAMESPACES_WITH_NETWORK else 0
    return namespace_probe.probe(is_root=is_root(), extra_flags=extra_flags)


if __name__ == "__main__":
    sys.stdout.write(str(run(sys.argv[1])))
