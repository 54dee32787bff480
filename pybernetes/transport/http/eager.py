"""Eager coroutines: they start inline, and become tasks only when they have to wait.

Most requests are served from memory. A task for each would cost as much as the response, plus two
event loop iterations. Python 3.12 has eager tasks; this is the equivalent for 3.11.
"""

import asyncio
import types
from collections.abc import Coroutine, Generator
from contextvars import copy_context
from typing import Any


class _Task:
    """Stands in for the current task during the first step; `asyncio.timeout` keeps a reference."""

    __slots__ = ("is_cancelled", "task")

    def __init__(self) -> None:
        self.task: asyncio.Task[None] | None = None
        self.is_cancelled = False

    def cancel(self, msg: Any = None) -> bool:
        """Cancel the task, as soon as there is one."""
        if self.task is not None:
            return self.task.cancel(msg)
        self.is_cancelled = True
        return True

    def cancelling(self) -> int:
        """Return the number of pending cancellation requests."""
        return self.task.cancelling() if self.task is not None else int(self.is_cancelled)

    def uncancel(self) -> int:
        """Withdraw one cancellation request."""
        if self.task is not None:
            return self.task.uncancel()
        self.is_cancelled = False
        return 0


def run(
    tasks: asyncio.TaskGroup, coroutine: Coroutine[Any, Any, None], name: str
) -> asyncio.Task[None] | None:
    """Run a coroutine until it first suspends; return the task that continues it, or None.

    Exceptions from the first step propagate to the caller.
    """
    loop = asyncio.get_running_loop()
    context = copy_context()
    stand_in: Any = _Task()
    caller = asyncio.current_task(loop)
    if caller is not None:
        asyncio.tasks._leave_task(loop, caller)
    asyncio.tasks._enter_task(loop, stand_in)
    try:
        awaited = context.run(coroutine.send, None)
    except (StopIteration, asyncio.CancelledError):
        return None
    finally:
        asyncio.tasks._leave_task(loop, stand_in)
        if caller is not None:
            asyncio.tasks._enter_task(loop, caller)
    continuation = _continue(coroutine, awaited)
    continuation.send(None)  # a coroutine that has not started cannot catch a cancellation
    task = tasks.create_task(continuation, name=name, context=context)
    stand_in.task = task
    if stand_in.is_cancelled:
        task.cancel()
    return task


async def _continue(coroutine: Coroutine[Any, Any, None], awaited: Any) -> None:
    await _drive(coroutine, awaited)


@types.coroutine
def _drive(coroutine: Coroutine[Any, Any, None], awaited: Any) -> Generator[Any, Any, None]:
    """Drive a started coroutine, beginning with the future that it is already awaiting."""
    is_first = True
    while True:
        try:
            if is_first:
                is_first = False
                yield from _until_first_step(awaited)
            sent = yield awaited
        except GeneratorExit:
            coroutine.close()
            raise
        except BaseException as error:
            step: Any = coroutine.throw
            argument: Any = error
        else:
            step, argument = coroutine.send, sent
        try:
            awaited = step(argument)
        except StopIteration:
            return


def _until_first_step(awaited: Any) -> Generator[None, None, None]:
    """Pause until the task starts. Treat an earlier cancellation as a waiting task would."""
    if awaited is not None:
        # as asyncio.Task does; otherwise the future cannot be awaited again
        awaited._asyncio_future_blocking = False
    try:
        yield
    except asyncio.CancelledError as error:
        if awaited is None or not awaited.cancel(*error.args):
            raise
    if awaited is not None:
        awaited._asyncio_future_blocking = True
