"""Pybernetes: Kubernetes in Python, as asyncio microservices over gRPC.

ARCHITECTURE.md has the layers of this library, and docs/index.md the terms that all of them use.
"""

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
