"""Fixtures of the network tests."""

from collections.abc import AsyncIterator

import pytest

from tests.support.relay_lab import Relay, running_relay


@pytest.fixture
async def relay() -> AsyncIterator[Relay]:
    """The TCP relay with a wire, in a network namespace of its own."""
    async with running_relay() as running:
        yield running
