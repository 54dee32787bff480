"""Each test of this directory runs once for every pairing of a gRPC client and server."""

import asyncio
from collections.abc import Mapping
from typing import Any

import pytest

from tests.support.grpc_pairs import Implementation, Pairing
from tests.support.one_host import OneHostLoop
from tests.support.suite.event_loop import new_uvloop

PAIRINGS = {
    pairing.name: pairing
    for pairing in (
        Pairing(Implementation.GRPCIO, Implementation.GRPCIO, new_uvloop),
        Pairing(Implementation.GRPCIO, Implementation.H2, new_uvloop),
        Pairing(Implementation.H2, Implementation.GRPCIO, new_uvloop),
        Pairing(Implementation.H2, Implementation.H2, asyncio.SelectorEventLoop),
        Pairing(Implementation.H2, Implementation.H2, new_uvloop, "uvloop"),
        Pairing(Implementation.H2, Implementation.H2, OneHostLoop, "simulated"),
    )
}


def pytest_asyncio_loop_factories(config: Any, item: Any) -> Mapping[str, Pairing]:
    """Let pytest-asyncio run each test on the loop of each pairing."""
    if item.get_closest_marker("tls") is not None:
        return {name: each for name, each in PAIRINGS.items() if each.new_loop is not OneHostLoop}
    return PAIRINGS


@pytest.fixture
def pairing(request: pytest.FixtureRequest) -> Pairing:
    """Return the client and server pairing of the current test."""
    names = request.node.callspec.id.split("-")
    return next(pairing for name, pairing in PAIRINGS.items() if name in names)
