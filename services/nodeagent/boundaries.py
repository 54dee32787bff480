"""Error boundaries, which keep an error of one pod or of the host from stopping the agent.

`contain_errors` surrounds one attempt at something, such as a probe or a sync. `run_with_retries`
surrounds a whole task. Both log a traceback only for a bug, not for an error of the host or the
runtime.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Final

import grpc

from pybernetes.component import run
from pybernetes.linux.descriptors import EXHAUSTION_ERRNOS
from pybernetes.logs import get_logger
from pybernetes.primitives.backoff import doubled_s
from pybernetes.tasks import leaves

Errors = tuple[type[Exception], ...]

BUGS: Final = (*run.BUGS, ArithmeticError, ValueError)
"""The errors that indicate a programming mistake. `run.BUGS` has TypeError and the like."""
RESTART_INITIAL_S = 0.1
RESTART_MAX_S = 10.0

log = get_logger("errors")


def raise_if_exhausted(error: BaseException) -> None:
    """Re-raise an error if it means that descriptors or memory ran out.

    Callers use this before they blame the file or the peer, about which such an error says nothing.
    """
    if isinstance(error, OSError) and error.errno in EXHAUSTION_ERRNOS:
        raise error


def format_rpc_error(error: grpc.aio.AioRpcError) -> str:
    """Return the error of a call to a driver or plugin, worded as by Go's gRPC."""
    code = error.code().name.title().replace("_", "")
    return f"rpc error: code = {code} desc = {error.details()}"


@contextmanager
def closed_as_unavailable() -> Iterator[None]:
    """Make a call to a driver or plugin raise UNAVAILABLE if another task closes its channel.

    That happens whenever one deregisters. gRPC would raise UsageError for a new call, and for one
    in progress CancelledError, which would silently end the calling task.
    """
    try:
        yield
    except (grpc.aio.UsageError, asyncio.CancelledError) as error:
        task = asyncio.current_task()
        if isinstance(error, asyncio.CancelledError) and task is not None and task.cancelling():
            raise
        code = grpc.StatusCode.UNAVAILABLE
        details = "the client connection is closing"
        raise grpc.aio.AioRpcError(
            code, grpc.aio.Metadata(), grpc.aio.Metadata(), details
        ) from error


@contextmanager
def contain_errors(
    what: str,
    on_error: Callable[[str], object] = lambda _text: None,
    *,
    passing: Errors = (),
    **fields: object,
) -> Iterator[None]:
    """Suppress an error of the block: log it, and give its text to `on_error`.

    Errors of the types in `passing` are raised instead. `what` names the operation in the log
    entry, and `fields` are added to that entry.

    A cancellation of the task always propagates, even if a cleanup replaced it with an error. A
    CancelledError that nobody requested, as from a cancelled future, counts as an error.
    """
    task = asyncio.current_task()
    assert task is not None
    earlier_cancellations = task.cancelling()
    try:
        yield
    except (Exception, asyncio.CancelledError) as error:
        is_cancelled = task.cancelling() > earlier_cancellations
        if is_cancelled and isinstance(error, asyncio.CancelledError):
            raise
        causes = leaves(error)
        to_reraise = next((cause for cause in causes if isinstance(cause, passing)), None)
        if to_reraise is not None and not is_cancelled:
            raise to_reraise from to_reraise.__cause__  # without its group, but with its own cause
        text = str(causes[0]) or type(causes[0]).__name__
        is_bug = any(isinstance(cause, BUGS) for cause in causes)
        write_log = log.exception if is_bug else log.warning
        write_log(f"{what} failed", why=text, **fields)
        if is_cancelled:
            raise asyncio.CancelledError from error
        on_error(text)


def raise_as(error_of: Callable[[str], Exception]) -> Callable[[str], None]:
    """Return an `on_error` callback that raises `error_of(text)` in place of the original error."""

    def on_error(text: str) -> None:
        raise error_of(text)

    return on_error


async def run_with_retries[T](
    what: str,
    work: Callable[[], Awaitable[T]],
    on_error: Callable[[str], object] = lambda _text: None,
    *,
    passing: Errors = BUGS,
    **fields: object,
) -> T:
    """Run `work` until it returns, with backoff after each error.

    The other arguments are those of `contain_errors`, so by default a bug is raised and not
    retried. Each attempt runs in a task of its own. If only that task is cancelled, another attempt
    follows; cancelling the caller ends the retries.
    """
    results: list[T] = []  # stays empty until an attempt succeeds

    async def attempt() -> None:
        with contain_errors(what, on_error, passing=passing, **fields):
            results.append(await work())

    loop = asyncio.get_running_loop()
    failures = 0
    while True:
        started_s = loop.time()
        async with asyncio.TaskGroup() as tasks:
            task = tasks.create_task(attempt(), name=what)
        if results:
            return results[0]
        if task.cancelled():
            log.error(f"{what} was cancelled", **fields)
        if loop.time() - started_s > RESTART_MAX_S:  # a long attempt resets the backoff
            failures = 0
        await asyncio.sleep(doubled_s(failures, initial_s=RESTART_INITIAL_S, max_s=RESTART_MAX_S))
        failures += 1
