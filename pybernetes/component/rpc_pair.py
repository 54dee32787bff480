"""Selects this process's gRPC implementation: our own on HTTP/2, or grpc.aio."""

import os
from enum import StrEnum

VARIABLE = "PYBERNETES_TRANSPORT"


class Pair(StrEnum):
    """A server and a channel that belong together; each understands the other's peer."""

    H2 = "h2"
    """`pybernetes.transport`: a twentieth of the cost."""
    GRPCIO = "grpcio"
    """grpc.aio: the plain choice, and the judge in differential tests."""


def chosen_pair() -> Pair:
    """Return what the environment asks for; ValueError for what there is not."""
    text = os.environ.get(VARIABLE, Pair.H2)
    try:
        return Pair(text)
    except ValueError:
        known = ", ".join(Pair)
        raise ValueError(f"{VARIABLE}={text}: supported values: {known}") from None
