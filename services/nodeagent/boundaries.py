"""Error boundaries: one pod's trouble stays with that pod, and the host's ends no loop.

`contained` surrounds one attempt at something, such as a probe or a sync. `restarted` surrounds a
whole task. Both log a traceback only for a bug, not for an error of the host or the runtime.
"""

import asyncio
import errno
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Final, TypeVar

from pybernetes.component import run
from pybernetes.logs import get_logger
from pybernetes.primitives.backoff import doubled_s
from pybernetes.tasks import TaskGroup, leaves

T = TypeVar("T")
Errors = tuple[type[Exception], ...]

BUGS: Final = (*run.BUGS, ArithmeticError, ValueError)
EXHAUSTED: Final = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM})
"""The errors of a process or host that is out of descriptors or memory."""
RESTART_INITIAL_S = 0.1
RESTART_MAX_S = 10.0

log = get_logger("errors")


def raise_if_exhausted(error: BaseException) -> None:
    """Raise a lack of descriptors or memory, which says nothing about the file or peer."""
    if isinstance(error, OSError) and error.errno in EXHAUSTED:
        raise error


@contextmanager
def contained(
    what: str,
    on_error: Callable[[str], object] = lambda _text: None,
    *,
    passing: Errors = (),
    **fields: object,
) -> Iterator[None]:
    """Log an error of the block and give its text to `on_error`, unless its type is `passing`.

    A cancellation of the task always propagates, even if a cleanup replaced it with an error. A
    CancelledError that nobody requested, as from a cancelled future, counts as an error.
    """
    task = asyncio.current_task()
    assert task is not None
    requests = task.cancelling()
    try:
        yield
    except (Exception, asyncio.CancelledError) as error:
        is_cancelled = task.cancelling() > requests
        if is_cancelled and isinstance(error, asyncio.CancelledError):
            raise
        causes = leaves(error)
        passed = next((each for each in causes if isinstance(each, passing)), None)
        if passed is not None and not is_cancelled:
            raise passed from passed.__cause__
        text = str(causes[0]) or type(causes[0]).__name__
        is_bug = any(isinstance(each, BUGS) for each in causes)
        (log.exception if is_bug else log.warning)(f"{what} failed", why=text, **fields)
        if is_cancelled:
            raise asyncio.CancelledError from error
        on_error(text)


def raising(error_of: Callable[[str], Exception]) -> Callable[[str], None]:
    """Return an `on_error` that converts the error."""

    def on_error(text: str) -> None:
        raise error_of(text)

    return on_error


async def restarted(
    what: str,
    work: Callable[[], Awaitable[T]],
    on_error: Callable[[str], object] = lambda _text: None,
    *,
    passing: Errors = BUGS,
    **fields: object,
) -> T:
    """Run `work` until it returns, with backoff after each error; by default, a bug is raised.

    Each attempt is a task of its own, so that no cancellation but the caller's ends the attempts.
    """
    results: list[T] = []

    async def attempt() -> None:
        with contained(what, on_error, passing=passing, **fields):
            results.append(await work())

    loop = asyncio.get_running_loop()
    failures = 0
    while True:
        started_s = loop.time()
        async with TaskGroup() as tasks:
            task = tasks.create_task(attempt(), name=what)
        if results:
            return results[0]
        if task.cancelled():
            log.error(f"{what} was cancelled", **fields)
        failures = 0 if loop.time() - started_s > RESTART_MAX_S else failures
        await asyncio.sleep(doubled_s(failures, initial_s=RESTART_INITIAL_S, max_s=RESTART_MAX_S))
        failures += 1
