"""Shields work from cancellation: a cancelled caller waits until the work has finished.

A thread cannot be stopped, and an engine finishes a request whose caller has gone. Somebody who did
not wait would clean up beside them, and miss what they make last.
"""

import asyncio
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, ParamSpec, TypeVar

T = TypeVar("T")
P = ParamSpec("P")


async def finish(work: Coroutine[Any, Any, T]) -> T:
    """Return the result of a coroutine, which has to have a deadline of its own."""
    return await _finished(asyncio.get_running_loop().create_task(work))


async def in_thread(function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run a function that blocks for milliseconds."""
    call = partial(function, *args, **kwargs)
    return await _finished(asyncio.get_running_loop().run_in_executor(None, call))


def in_own_thread(function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run a function, and wait, in a thread that ends with it.

    For what a thread cannot undo: a namespace that it entered, a working directory of its own.
    """
    with ThreadPoolExecutor(max_workers=1) as thread:
        return thread.submit(function, *args, **kwargs).result()


async def _finished(future: asyncio.Future[T]) -> T:
    cancelled: asyncio.CancelledError | None = None
    while not future.done():
        try:
            await asyncio.wait([future])
        except asyncio.CancelledError as error:
            cancelled = error
    if cancelled is not None:
        raise cancelled from future.exception()
    return future.result()
