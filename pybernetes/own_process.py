"""Process-wide settings. Only our own programs make them: a library must not change its host."""

import os
import sys

from pybernetes import bytecode


def claim() -> None:
    """Set up this process, before it imports anything else."""
    bytecode.cache_if_missing()
    disable_grpc_fork_handlers()


def disable_grpc_fork_handlers() -> None:
    """Call this before grpcio creates its first channel or server.

    Its fork handlers start threads in the child, which occasionally crash it before exec. We never
    keep using grpcio in a forked child.
    """
    os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "false")


def command(module: str) -> tuple[str, ...]:
    """Return the command that runs one of our modules as a program."""
    return sys.executable, "-P", "-m", "pybernetes.launcher", module
