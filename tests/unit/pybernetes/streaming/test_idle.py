import asyncio

import pytest

from pybernetes.streaming.idle import Idle
from pybernetes.transport.http.reply import Disconnected


async def test_activity_restarts_the_idle_timeout() -> None:
    idle = Idle(0.05)
    loop = asyncio.get_running_loop()
    started_s = active_s = loop.time()

    async def session() -> None:
        nonlocal active_s
        async with idle.limited():
            while active_s - started_s < 0.1:
                await asyncio.sleep(0)
                active_s = loop.time()
                idle.touch()
            await asyncio.Event().wait()

    with pytest.raises(Disconnected, match="idle timeout"):
        await session()
    assert loop.time() - active_s > 0.049


async def test_inner_timeout_is_not_reported_as_idle_timeout() -> None:
    async def session() -> None:
        async with Idle().limited():
            raise TimeoutError

    with pytest.raises(TimeoutError):
        await session()
