"""Watch fan-out: one failing client does not affect the others."""

import asyncio
from typing import Any

from pybernetes.services.apiserver.http.broadcast import BATCH_SIZE, FanOut

LAST = 2 * BATCH_SIZE - 1


class Client:
    """A fake watcher; every seventh one raises on send."""

    def __init__(self, served: list[int], number: int, done: asyncio.Event) -> None:
        self._served = served
        self._number = number
        self._done = done

    def send(self) -> None:
        if self._number % 7 == 3:
            raise ValueError("an event that cannot be told")
        self._served.append(self._number)
        if self._number == LAST:
            self._done.set()


async def test_failing_watcher_does_not_block_the_others() -> None:
    failures: list[Any] = []
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(lambda _, context: failures.append(context["exception"]))
    fan_out = FanOut()
    delivered = list[int]()
    expected = [number for number in range(LAST + 1) if number % 7 != 3]
    for round_number in (1, 2):
        done = asyncio.Event()
        for number in range(LAST + 1):
            fan_out.add(Client(delivered, number, done))  # type: ignore[arg-type]
        async with asyncio.timeout(5):
            await done.wait()
        assert delivered == expected * round_number
    assert len(failures) == 2 * (LAST + 1 - len(expected))
