"""Lets a command that causes faults end them when it is told to exit."""

import asyncio
import signal
from collections.abc import Coroutine
from typing import Any


def run[T](work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine. Ctrl-C, SIGTERM and SIGHUP cancel it, and then raise KeyboardInterrupt.

    Only the first signal counts, so that an impatient second Ctrl-C leaves no fault behind.
    """

    async def main() -> T:
        task = asyncio.current_task()
        assert task is not None
        is_interrupted = False

        def interrupt() -> None:
            nonlocal is_interrupted
            if not is_interrupted:
                task.cancel()
            is_interrupted = True

        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            if signal.getsignal(number) != signal.SIG_IGN:  # as under nohup
                task.get_loop().add_signal_handler(number, interrupt)
        return await work

    try:
        return asyncio.run(main())
    except asyncio.CancelledError:
        raise KeyboardInterrupt from None
