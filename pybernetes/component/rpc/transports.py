"""Selects this process's transport.

The variable PYBERNETES_TRANSPORT names one. The supervisor sets it for a cluster's services, from
`spec.transport`. Every other process prefers h2, because grpcio's threads make `fork` unsafe, and
its core writes to the terminal.
"""

import os
from enum import StrEnum
from functools import cache
from importlib import import_module

VARIABLE = "PYBERNETES_TRANSPORT"


class Pair(StrEnum):
    """A transport: the pair of a gRPC server and its channel. The two transports interoperate."""

    H2 = "h2"
    """`pybernetes.transport`, which needs less CPU."""
    GRPCIO = "grpcio"
    """grpc.aio, which needs no ngh2."""


@cache
def has_ngh2() -> bool:
    """Return whether ngh2, the HTTP/2 library beneath h2, can be imported."""
    try:
        import_module("ngh2")
    except ImportError:
        return False
    return True


def chosen_pair() -> Pair:
    """Return the implementation of this process. Raises ValueError as `requested_pair` does."""
    return requested_pair() or default_pair()


def default_pair() -> Pair:
    """Return the implementation of a process whose environment selects none."""
    return Pair.H2 if has_ngh2() else Pair.GRPCIO


def requested_pair() -> Pair | None:
    """Return the implementation that the environment selects. Raises ValueError if unknown."""
    text = os.environ.get(VARIABLE)
    if not text:
        return None
    try:
        return Pair(text)
    except ValueError:
        supported = ", ".join(Pair)
        raise ValueError(f"{VARIABLE}={text}: supported values: {supported}") from None


def pair_for(*, is_third_party: bool) -> Pair:
    """Return the implementation for a connection to a peer.

    PYBERNETES_TRANSPORT applies only to calls between our own services. Third parties (plugins,
    runtimes, probed containers and etcd) always get the default. They must work alike in every
    cluster, and grpcio differs in its headers, its error messages and the certificates that it
    accepts.
    """
    return default_pair() if is_third_party else chosen_pair()
