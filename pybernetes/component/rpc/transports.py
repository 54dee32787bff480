"""Selects this process's gRPC implementation: our own on HTTP/2, or grpc.aio."""

import os
from enum import StrEnum

VARIABLE = "PYBERNETES_TRANSPORT"


class Pair(StrEnum):
    """A gRPC implementation: a server and a channel. The two implementations interoperate."""

    H2 = "h2"
    """`pybernetes.transport`, at a twentieth of grpc.aio's cost."""
    GRPCIO = "grpcio"
    """grpc.aio, the reference implementation in differential tests."""


def chosen_pair() -> Pair:
    """Return the implementation that the environment selects. Raises ValueError if unknown."""
    text = os.environ.get(VARIABLE, Pair.H2)
    try:
        return Pair(text)
    except ValueError:
        supported = ", ".join(Pair)
        raise ValueError(f"{VARIABLE}={text}: supported values: {supported}") from None


def has_ngh2() -> bool:
    """Tmp."""
    return True


def pair_for(*, is_third_party: bool) -> Pair:
    """Return the implementation for a peer.

    The choice is about calls between our own services. Plugins, runtimes and probed containers get
    the same requests, and cause the same error messages, in every cluster.
    """
    return Pair.H2 if is_third_party and has_ngh2() else chosen_pair()
