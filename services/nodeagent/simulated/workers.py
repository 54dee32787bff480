"""Workers that process keys, and retry on failure."""

from collections.abc import Awaitable, Callable

from pybernetes.component.workqueue import WorkQueue
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError

log = get_logger("workers")


async def work(queue: WorkQueue[str], sync: Callable[[str], Awaitable[None]]) -> None:
    """Process keys from the queue until cancelled."""
    while True:
        key = await queue.get()
        try:
            await sync(key)
        except ApiError as error:
            log.warning("sync failed, will retry", key=key, why=error.message)
            queue.retry(key, error)
        except Exception as error:  # one bad object must not stop the rest
            log.exception("sync failed, will retry", key=key)
            queue.retry(key, error)
        else:
            queue.forget(key)
        finally:
            queue.done(key)
