"""The gateway under test."""

from collections.abc import AsyncIterator

import pytest

from tests.support.gateway_lab import Lab, gateway_lab, rule


@pytest.fixture
async def lab() -> AsyncIterator[Lab]:
    """A gateway that sends every request to the Service `web`."""
    async with gateway_lab() as gateway:
        gateway.serve(rule())
        yield gateway
