"""The TaskGroup that all of Pybernetes uses, and the timing of periodic tasks."""

import asyncio
import sys
from types import TracebackType


class TaskGroup(asyncio.TaskGroup):
    """An `asyncio.TaskGroup` after whose failure the parent task can go on.

    A failed task cancels the parent. Before Python 3.13, that request is not withdrawn if the
    parent already waits at the end of the block. The parent then looks cancelled for good, and
    before 3.11.3 its next `asyncio.timeout` raises CancelledError instead of TimeoutError.
    """

    if sys.version_info < (3, 13):

        async def __aexit__(
            self,
            et: type[BaseException] | None,
            exc: BaseException | None,
            tb: TracebackType | None,
        ) -> None:
            parent = asyncio.current_task()
            # If the block itself has raised, the group does not cancel the parent.
            if parent is None or et is not None:  # the group aborts, and cancels no parent
                return await super().__aexit__(et, exc, tb)
            cancel_requests_before = parent.cancelling()
            try:
                return await super().__aexit__(et, exc, tb)
            except BaseExceptionGroup:
                # Only the group knows whether the request is its own, or came from outside.
                was_cancelled_by_group = vars(self)["_parent_cancel_requested"]
                if was_cancelled_by_group and parent.cancelling() > cancel_requests_before:
                    parent.uncancel()
                raise


def leaves(error: BaseException) -> list[BaseException]:
    """Return the exceptions in nested groups, or the exception itself."""
    if isinstance(error, BaseExceptionGroup):
        return [leaf for child in error.exceptions for leaf in leaves(child)]
    return [error]


EARLY_S = 0.002
"""How early a timer may fire: event loops round to milliseconds."""


def until_tick_s(period_s: float, *, after_s: float | None = None) -> float:
    """Return the delay until the event loop's time is the next multiple of the period.

    With `after_s`, it is the first multiple after that time, which may have passed.

    Periodic tasks use this to wake up together. In an idle cluster, a wake-up costs more CPU than
    the work itself, because the processor's caches are cold. All processes of a machine share the
    monotonic clock, so their ticks coincide too, and the store syncs their writes to disk together.
    """
    now_s = asyncio.get_running_loop().time()
    start_s = now_s if after_s is None else after_s
    # Without EARLY_S, a timer that has fired just before its tick would get the same tick again.
    ticks = (start_s + EARLY_S) // period_s
    return (ticks + 1) * period_s - now_s
