import asyncio
from typing import Any

import pytest

from pybernetes.transport.light import Run, is_light, light


class Runner:
    """Runs a coroutine as the server does, and records its outcome."""

    def __init__(self, coroutine: Any) -> None:
        self.loop = asyncio.get_running_loop()
        self.ended: asyncio.Future[tuple[Any, BaseException | None]] = self.loop.create_future()
        self.run = Run(self.loop, coroutine, coroutine.send(None), self.end)

    def end(self, value: Any, error: BaseException | None) -> None:
        self.ended.set_result((value, error))


async def test_coroutine_is_resumed_after_each_await() -> None:
    future: asyncio.Future[int] = asyncio.get_running_loop().create_future()

    async def handler() -> int:
        await asyncio.sleep(0)
        first = await future
        await asyncio.sleep(0.001)
        return first + 1

    runner = Runner(handler())
    await asyncio.sleep(0)
    future.set_result(1)
    assert await runner.ended == (2, None)


async def test_exception_is_passed_to_the_done_callback() -> None:
    async def handler() -> None:
        await asyncio.sleep(0)
        raise KeyError("x")

    _, error = await Runner(handler()).ended
    assert isinstance(error, KeyError)


@pytest.mark.parametrize("wait_s", [0, 10])
async def test_cancellation_is_raised_at_the_await(wait_s: float) -> None:
    events = []

    async def handler() -> None:
        try:
            await asyncio.sleep(wait_s)
        except asyncio.CancelledError:
            events.append("cancelled")
            raise

    runner = Runner(handler())
    runner.run.cancel()
    _, error = await runner.ended
    assert isinstance(error, asyncio.CancelledError)
    assert events == ["cancelled"]


async def test_cancellation_after_the_future_is_done_is_delivered() -> None:
    future: asyncio.Future[int] = asyncio.get_running_loop().create_future()

    async def handler() -> int:
        return await future

    runner = Runner(handler())
    future.set_result(1)
    runner.run.cancel()
    _, error = await runner.ended
    assert isinstance(error, asyncio.CancelledError)


async def test_a_shielded_future_outlives_the_handler() -> None:
    future: asyncio.Future[int] = asyncio.get_running_loop().create_future()

    async def handler() -> int:
        return await asyncio.shield(future)

    runner = Runner(handler())
    runner.run.cancel()
    await runner.ended
    assert not future.cancelled()


def test_bound_methods_inherit_the_light_marker() -> None:
    class Servicer:
        @light
        async def get(self) -> None:
            pass

        async def put(self) -> None:
            pass

    assert is_light(Servicer().get)
    assert not is_light(Servicer().put)
    with pytest.raises(TypeError, match="not a coroutine function"):
        light(lambda: None)
