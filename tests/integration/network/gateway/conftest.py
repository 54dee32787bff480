"""The gateway's tests run on uvloop, as the proxy does."""

import asyncio
from collections.abc import AsyncIterator, Callable

import pytest
import uvloop

from tests.support.gateway_lab import Lab, gateway_lab, rule


def pytest_asyncio_loop_factories() -> dict[str, Callable[[], asyncio.AbstractEventLoop]]:
    return {"uvloop": uvloop.new_event_loop}


@pytest.fixture
async def lab() -> AsyncIterator[Lab]:
    """A gateway that sends every request to the Service `web`."""
    async with gateway_lab() as gateway:
        gateway.serve(rule())
        yield gateway
