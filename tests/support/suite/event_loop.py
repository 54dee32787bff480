"""The event loop of async tests."""

import asyncio
from typing import Any

import pytest

from pybernetes.transport.event_loop import EventLoop

CANCEL_TIMEOUT_S = 30.0


def new_uvloop() -> asyncio.AbstractEventLoop:
    """Return a uvloop on which pytest-timeout can end a test that hangs."""
    loop: asyncio.AbstractEventLoop = EventLoop()
    loop.set_exception_handler(_cancel_on_timeout)
    return loop


def _cancel_on_timeout(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """uvloop passes the exception of a signal handler here, instead of raising it."""
    if isinstance(error := context.get("exception"), pytest.fail.Exception):
        for task in asyncio.all_tasks(loop):
            task.cancel(str(error))
        loop.call_later(CANCEL_TIMEOUT_S, loop.stop)
    else:
        loop.default_exception_handler(context)
