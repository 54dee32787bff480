"""Interrupts work at every possible point: cancels at each await, or kills at each line."""

import asyncio
import json
import os
import signal
import sys
import threading
import traceback
from collections import Counter
from collections.abc import Callable, Collection, Coroutine, Generator
from itertools import count
from pathlib import Path
from types import FrameType, coroutine
from typing import Any, NamedTuple


class Moment(NamedTuple):
    """The nth execution of a source line."""

    file: str
    line: int
    time: int


@coroutine
def cancelled_at(number: int, work: Coroutine[Any, Any, Any]) -> Generator[Any, Any, bool]:
    """Await `work` and cancel its task at its nth suspension.

    Returns whether `work` reached that suspension.
    """
    resume: Callable[[Any], Any] = work.send
    value: Any = None
    task = asyncio.current_task()
    assert task is not None
    for waits in count():
        try:
            awaited = resume(value)
        except StopIteration:
            return waits > number
        except asyncio.CancelledError:
            task.uncancel()
            return True
        if waits == number:
            task.cancel()
        try:
            value = yield awaited
            resume = work.send
        except BaseException as error:
            value = error
            resume = work.throw
    raise AssertionError


def changes_of(
    work: Callable[[], object], files: Collection[Path], state: Callable[[], object]
) -> list[Moment]:
    """Run `work` in a child process; return the lines of `files` at which `state` changed.

    A kill between two of these points leaves the same state as a kill at the first.
    """
    reader, writer = os.pipe()
    last = state()

    def note(moment: Moment) -> None:
        nonlocal last
        if (now := state()) != last:
            last = now
            os.write(writer, f"{json.dumps(moment)}\n".encode())

    pid = _forked(work, files, note)
    os.close(writer)
    with os.fdopen(reader) as pipe:
        moments = [Moment(*json.loads(line)) for line in pipe]
    _, status = os.waitpid(pid, 0)
    if status:
        raise AssertionError("the work failed by itself; see its output")
    return moments


def killed_at(moment: Moment, work: Callable[[], object]) -> int:
    """Run `work` in a child process that is killed at `moment`; return its pid."""

    def kill(now: Moment) -> None:
        if now == moment:
            os.kill(os.getpid(), signal.SIGKILL)

    return _forked(work, [Path(moment.file)], kill)


def _forked(
    work: Callable[[], object], files: Collection[Path], on_line: Callable[[Moment], None]
) -> int:
    """Fork and run `work`, calling `on_line` whenever any thread executes a line of `files`."""
    pid = os.fork()
    if pid:
        return pid
    names = {str(file) for file in files}
    times: Counter[tuple[str, int]] = Counter()

    def trace(frame: FrameType, event: str, _argument: object) -> Any:
        if frame.f_code.co_filename not in names:
            return None
        if event == "line":
            location = (frame.f_code.co_filename, frame.f_lineno)
            times[location] += 1
            on_line(Moment(*location, times[location]))
        return trace

    code = 1
    try:
        threading.settrace(trace)
        sys.settrace(trace)
        work()
        code = 0
    except BaseException:
        sys.settrace(None)
        traceback.print_exc()
        raise
    finally:
        sys.stderr.flush()
        os._exit(code)
