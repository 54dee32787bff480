"""The TaskGroup that all of Pybernetes uses."""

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
            if parent is None or et is not None:  # the group aborts, and cancels no parent
                return await super().__aexit__(et, exc, tb)
            requests = parent.cancelling()
            try:
                return await super().__aexit__(et, exc, tb)
            except BaseExceptionGroup:
                # Only the group knows whether the request is its own, or came from outside.
                if vars(self)["_parent_cancel_requested"] and parent.cancelling() > requests:
                    parent.uncancel()
                raise


def leaves(error: BaseException) -> list[BaseException]:
    """Return the exceptions in nested groups, or the exception itself."""
    if isinstance(error, BaseExceptionGroup):
        return [leaf for each in error.exceptions for leaf in leaves(each)]
    return [error]
