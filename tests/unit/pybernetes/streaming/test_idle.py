import asyncio

import pytest

from pybernetes.streaming.idle import Idle
from pybernetes.transport.http.reply import Disconnected


async def test_a_session_lasts_for_as_long_as_something_moves() -> None:
    idle, loop = Idle(0.05), asyncio.get_running_loop()
    began_s = moved_s = loop.time()

    async def session() -> None:
        nonlocal moved_s
        async with idle.limited():
            while moved_s - began_s < 0.1:
                await asyncio.sleep(0)
                moved_s = loop.time()
                idle.moved()
            await asyncio.Event().wait()

    with pytest.raises(Disconnected, match="idle timeout"):
        await session()
    assert loop.time() - moved_s > 0.049


async def test_what_times_out_within_a_session_is_not_its_end() -> None:
    async def session() -> None:
        async with Idle().limited():
            raise TimeoutError

    with pytest.raises(TimeoutError):
        await session()
