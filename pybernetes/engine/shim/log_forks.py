"""Logs a quiet container's output in short-lived forks of its shim, to save memory (see `run.py`).

Most containers write a few lines when they start, and little afterwards. For each burst of output,
the shim forks a *logger*, which exits once the output pauses. A logger returns the state of the
log, such as an unfinished line, and the next one continues from there.

This lasts until anything else happens: a client attaches, an output closes, or the container exits.
The shim then takes over for good, as it does for a container that has needed many loggers.
"""

import gc
import marshal
import os
import select
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import NoReturn

from pybernetes.linux import prctl

from .console import READ_BYTES
from .log import NEW_LOG, Log, LogState

PAUSE_MS = 3000
"""A logger exits after so long without output."""
LOGGERS_MAX = 20
"""Each logger costs a few milliseconds of CPU, which regular output is not worth."""


def log_while_quiet(
    open_log: Callable[[LogState], Log], outputs: Mapping[int, str], other_events: Iterable[int]
) -> LogState:
    """Have loggers copy the output until the shim must take over; return the log's state.

    `outputs` maps descriptors to stream names. When one of the descriptors `other_events` becomes
    readable, the shim must take over.
    """
    poll = select.poll()
    for descriptor in (*outputs, *other_events):
        poll.register(descriptor, select.POLLIN)
    state = NEW_LOG
    # The first logger does not wait for output, since log collectors expect the log's link.
    for _ in range(LOGGERS_MAX):
        try:
            logger_pid, result_reader = _fork_logger(open_log, state, outputs, poll)
        except OSError:  # out of memory, processes or descriptors
            return state
        result = _read_to_end(result_reader)
        _reap_logger(logger_pid)
        try:
            state = marshal.loads(result)
        except EOFError:  # the logger has failed or was killed, and what it had read is lost
            return NEW_LOG
        if not _is_only_output(poll.poll(), outputs):
            break
    return state


def _fork_logger(
    open_log: Callable[[LogState], Log],
    state: LogState,
    outputs: Mapping[int, str],
    poll: select.poll,
) -> tuple[int, int]:
    """Return the logger's PID, and the pipe to which it writes the log's state. Raises OSError."""
    result_reader, result_writer = os.pipe()
    try:
        pid = os.fork()
        if pid == 0:
            _be_logger(open_log, state, outputs, poll, result_writer)
    except OSError:
        os.close(result_reader)
        raise
    finally:
        os.close(result_writer)
    return pid, result_reader


def _be_logger(
    open_log: Callable[[LogState], Log],
    state: LogState,
    outputs: Mapping[int, str],
    poll: select.poll,
    result_writer: int,
) -> NoReturn:
    try:
        prctl.die_with_parent()
        gc.freeze()  # or a collection would copy the pages that all shims share
        gc.enable()
        log = open_log(state)
        while True:
            events = poll.poll(PAUSE_MS)
            if not _is_only_output(events, outputs):
                break
            for descriptor, _ in events:
                log.feed(outputs[descriptor], os.read(descriptor, READ_BYTES))
        with open(result_writer, "wb") as result:
            result.write(marshal.dumps(log.state))
    finally:
        os._exit(0)  # after an error, the shim takes over, and meets that error itself


def _reap_logger(pid: int) -> None:
    """Wait for a logger that is exiting, so that it does not stay a zombie.

    The shim's handler of SIGCHLD is not enough. If the signal arrives just before the shim starts
    to poll, Python runs the handler only when that poll returns, which may be much later.
    """
    with suppress(ChildProcessError):  # the handler has reaped it already
        os.waitpid(pid, 0)


def _is_only_output(events: list[tuple[int, int]], outputs: Mapping[int, str]) -> bool:
    """Return whether a poll has reported output, and nothing else."""
    for descriptor, event in events:
        if descriptor not in outputs or event != select.POLLIN:
            return False
    return bool(events)


def _read_to_end(descriptor: int) -> bytes:
    data = b""
    while more := os.read(descriptor, READ_BYTES):
        data += more
    os.close(descriptor)
    return data
