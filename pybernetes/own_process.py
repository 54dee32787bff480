"""Process-wide settings, which only Pybernetes' own programs make.

Their entry points call `claim`. When Pybernetes is imported as a library, the process belongs to
the user, and its settings stay as they are.
"""

import os
import signal
import sys

from pybernetes import bytecode

is_claimed = False
"""Whether `claim` has run. It stays False in a user's program, such as pytest."""


def claim() -> None:
    """Mark this process as our own and set it up. Call this before importing anything else."""
    global is_claimed
    is_claimed = True
    bytecode.cache_if_missing()
    disable_grpc_fork_handlers()
    # If the caller has left SIGCHLD ignored, the kernel would discard the children's exit codes.
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)


def disable_grpc_fork_handlers() -> None:
    """Disable grpcio's fork handlers, before it creates its first channel or server.

    Its fork handlers start threads in the child, which occasionally crash it before exec. We never
    keep using grpcio in a forked child.
    """
    os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "false")


def configure_grpcio_for_service() -> None:
    """Configure grpcio for a service, before it creates its first channel or server."""
    disable_grpc_fork_handlers()
    # Otherwise grpcio logs a line in its own format for every failed TLS handshake.
    os.environ.setdefault("GRPC_VERBOSITY", "ERROR")
    # Resolve names with getaddrinfo, like `h2`, our other gRPC implementation. grpcio's default
    # resolver, c-ares, loads no NSS modules.
    os.environ.setdefault("GRPC_DNS_RESOLVER", "native")


def command(module: str) -> tuple[str, ...]:
    """Return the command that runs one of our modules as a program."""
    return sys.executable, "-P", "-m", "pybernetes.launcher", module


def script() -> str:
    """Return the real path of this installation's `pybernetes` command; empty if it has none."""
    import sysconfig

    schemes = (sysconfig.get_default_scheme(), "posix_user")
    installed = (f"{sysconfig.get_path('scripts', scheme)}/pybernetes" for scheme in schemes)
    for path in map(os.path.realpath, (sys.argv[0], *installed)):
        if path.endswith("/pybernetes") and os.path.isfile(path):
            return path
    return ""
