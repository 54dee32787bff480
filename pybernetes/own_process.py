"""Process-wide settings. Only our own programs make them: a library must not change its host."""

import os
import signal
import sys

from pybernetes import bytecode

is_claimed = False
"""False in a program of the user's, such as pytest with an in-process cluster."""


def claim() -> None:
    """Set up this process, before it imports anything else."""
    global is_claimed
    is_claimed = True
    bytecode.cache_if_missing()
    disable_grpc_fork_handlers()
    # If the caller has left SIGCHLD ignored, the kernel would discard the children's exit codes.
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)


def disable_grpc_fork_handlers() -> None:
    """Call this before grpcio creates its first channel or server.

    Its fork handlers start threads in the child, which occasionally crash it before exec. We never
    keep using grpcio in a forked child.
    """
    os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "false")


def configure_grpcio_for_service() -> None:
    """Call this before grpcio creates its first channel or server."""
    disable_grpc_fork_handlers()
    # Otherwise its core writes a line in its own format for every failed TLS handshake.
    os.environ.setdefault("GRPC_VERBOSITY", "ERROR")
    # Resolve names with getaddrinfo, as h2 does. The default, c-ares, loads no NSS modules.
    os.environ.setdefault("GRPC_DNS_RESOLVER", "native")


def command(module: str) -> tuple[str, ...]:
    """Return the command that runs one of our modules as a program."""
    return sys.executable, "-P", "-m", "pybernetes.launcher", module


def script() -> str:
    """Return the real path of this installation's `pybernetes` command; empty if it has none."""
    import sysconfig

    schemes = (sysconfig.get_default_scheme(), "posix_user")
    installed = (f"{sysconfig.get_path('scripts', each)}/pybernetes" for each in schemes)
    paths = map(os.path.realpath, (sys.argv[0], *installed))
    return next((x for x in paths if x.endswith("/pybernetes") and os.path.isfile(x)), "")
