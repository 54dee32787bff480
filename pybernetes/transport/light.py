"""Handlers without a task: the first step of the coroutine runs inline when a request arrives.

A task costs more than many calls do. A handler marked `@light` must not use anything that needs a
task (`asyncio.timeout`, `asyncio.TaskGroup`, `asyncio.current_task`); it may await futures. Under
grpc.aio the marker has no effect.
"""

import asyncio
import inspect
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

Handler = TypeVar("Handler", bound=Callable[..., Any])


def light(handler: Handler) -> Handler:
    """Mark a coroutine function as needing no task; raise TypeError for any other callable."""
    if not inspect.iscoroutinefunction(handler):
        raise TypeError(f"{handler!r} is not a coroutine function")
    handler.is_light = True  # type: ignore[attr-defined]
    return handler


def is_light(handler: Any) -> bool:
    """Return whether a handler, or its underlying function, is marked `@light`."""
    return getattr(handler, "is_light", False) is True


class Run:
    """Drives a suspended coroutine without an asyncio Task."""

    __slots__ = ("_awaited", "_coroutine", "_done", "_loop", "_must_cancel")

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        coroutine: Coroutine[Any, Any, Any],
        awaited: Any,
        done: Callable[[Any, BaseException | None], None],
    ) -> None:
        """Resume a coroutine that yielded `awaited` at its first step."""
        self._loop = loop
        self._coroutine = coroutine
        self._done = done
        self._must_cancel = False
        self._awaited: asyncio.Future[Any] | None = None
        self._wait_for(awaited)

    def cancel(self) -> None:
        """Raise CancelledError where the coroutine waits, as a task would."""
        if self._awaited is None or not self._awaited.cancel():
            self._must_cancel = True

    def _wait_for(self, awaited: Any) -> None:
        if awaited is None:  # a bare yield, as in `sleep(0)`
            self._loop.call_soon(self._step)
        else:
            awaited._asyncio_future_blocking = False
            awaited.add_done_callback(self._step)
            self._awaited = awaited

    def _step(self, _: object = None) -> None:
        self._awaited = None
        try:
            if self._must_cancel:
                self._must_cancel = False
                awaited = self._coroutine.throw(asyncio.CancelledError())
            else:
                awaited = self._coroutine.send(None)
        except StopIteration as stop:
            self._done(stop.value, None)
        except BaseException as error:
            self._done(None, error)
            if isinstance(error, KeyboardInterrupt | SystemExit):
                raise
        else:
            self._wait_for(awaited)
