"""Pybernetes: Kubernetes in Python, as asyncio microservices over gRPC."""

import os

# gRPC's fork handlers start threads in the child, which occasionally crash it before exec. We never
# keep using gRPC in a forked child. gRPC reads this when first imported.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "false")

__version__: str


def __getattr__(name: str) -> str:
    """Look `__version__` up on demand, because importlib.metadata is slow to load."""
    if name != "__version__":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from importlib import metadata

    try:
        return metadata.version(__name__)
    except metadata.PackageNotFoundError:
        return "0+not.installed"
