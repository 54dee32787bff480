"""Runs the API server's internal controllers, which reconcile whenever something changes."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Final

from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError, Timeout, Unavailable

RETRY_S: Final = 1.0
"""Retry delay after a conflict or while the store is unavailable."""

RESTART_S: Final = 10.0
"""The delay before a task that raised an exception is started again."""


@contextmanager
def skip_on_error(name: str) -> Iterator[None]:
    """Log a housekeeping failure and continue, unless the store is unavailable.

    No stored object, even a corrupt one, may stop the server.
    """
    try:
        yield
    except Unavailable, Timeout:
        raise
    except ApiError as error:
        get_logger("housekeeping").warning("skipped", what=name, why=error.message)
    except Exception:  # boundary: a damaged object must not stop the server
        get_logger("housekeeping").exception("skipped", what=name)


async def restart_on_error(name: str, run: Callable[[], Awaitable[None]]) -> None:
    """Run a housekeeping task that reads stored objects; start it again whenever it fails."""
    while True:
        try:
            return await run()
        except Exception:  # boundary: a damaged object must not stop the server
            get_logger(name).exception("failed; restarting", after_s=RESTART_S)
        await asyncio.sleep(RESTART_S)


async def reconcile_on_wake(
    name: str, wake: asyncio.Event, reconcile: Callable[[], Awaitable[None]]
) -> None:
    """Reconcile whenever the event is set, and retry after errors, until cancelled."""
    log = get_logger(name)
    while True:
        await wake.wait()
        wake.clear()
        try:
            await reconcile()
        except ApiError as error:
            log.info("reconcile failed", why=error.message)
            wake.set()
            await asyncio.sleep(RETRY_S)
