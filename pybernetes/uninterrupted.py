"""Shields work from cancellation: a cancelled caller waits until the work has finished.

A thread cannot be stopped, and a container engine completes a request even after its client
disconnects. A caller that did not wait would clean up concurrently and miss the resources created
last.
"""

import asyncio
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any


async def finish[T](work: Coroutine[Any, Any, T]) -> T:
    """Await a coroutine, deferring cancellation; it must have its own timeout."""
    return await _wait_despite_cancellation(asyncio.get_running_loop().create_task(work))


async def in_thread[**P, T](function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run a briefly blocking function in the shared thread pool, deferring cancellation."""
    call = partial(function, *args, **kwargs)
    return await _wait_despite_cancellation(asyncio.get_running_loop().run_in_executor(None, call))


async def in_new_thread[**P, T](function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Like `in_thread`, for work that must go on while a stalled disk holds the pool's threads."""
    call = partial(function, *args, **kwargs)
    thread = ThreadPoolExecutor(max_workers=1)
    try:
        future = asyncio.get_running_loop().run_in_executor(thread, call)
    except RuntimeError:  # the limit on processes is reached, but the pool may have an idle thread
        return await in_thread(call)
    finally:
        thread.shutdown(wait=False)  # the thread ends after this call
    return await _wait_despite_cancellation(future)


def in_own_thread[**P, T](function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run a function in a dedicated thread, and wait for it.

    For changes that a thread cannot undo, such as entering a namespace or unsharing its cwd.
    """
    with ThreadPoolExecutor(max_workers=1) as thread:
        return thread.submit(function, *args, **kwargs).result()


async def _wait_despite_cancellation[T](future: asyncio.Future[T]) -> T:
    """Wait for a future. If the caller is cancelled meanwhile, raise that once it is done."""
    cancelled: asyncio.CancelledError | None = None
    while not future.done():
        try:
            await asyncio.wait([future])
        except asyncio.CancelledError as error:
            cancelled = error
    if cancelled is not None:
        raise cancelled from future.exception()
    return future.result()
