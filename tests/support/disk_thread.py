"""The I/O threads of the simulated disk (`disk.py`), whose jobs take virtual time."""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any


class SimThread:
    """A simulated I/O thread: jobs run in order, each with a random disk latency."""

    def __init__(
        self, name: str, *, is_on: Callable[[], bool], draw_delay_s: Callable[[], float]
    ) -> None:
        self.name = name
        self._is_on = is_on
        self._draw_delay_s = draw_delay_s
        self._jobs: deque[_Job] = deque()

    @property
    def is_idle(self) -> bool:
        """Whether no job is queued."""
        return not self._jobs

    def run[T](self, work: Callable[..., T], *args: object) -> asyncio.Future[T]:
        """Queue a job and return its future."""
        done: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self._jobs.append(_Job(work, args, done))
        if len(self._jobs) == 1:
            self._start()
        return done

    def wait[T](self, work: Callable[..., T], *args: object) -> T:
        """Run a job after the queued ones, blocking the event loop."""
        for job in self._jobs:
            job.do()
        return work(*args)

    latency_s = 1.0
    """Disables inline I/O, because faults are injected into jobs on the thread."""

    def run_inline[T](self, work: Callable[..., T], *args: object) -> T:
        """Run a job immediately, on the event loop."""
        return work(*args)

    def close(self) -> None:
        """Finish the queued jobs."""
        if self._is_on():
            for job in self._jobs:
                job.do()

    def stop(self) -> None:
        """Handle a process kill: the current job may be partly done."""
        if self._jobs:
            self._jobs[0].do()

    def _start(self) -> None:
        delay_s = self._draw_delay_s()
        asyncio.get_running_loop().call_later(delay_s, self._finish)

    def _finish(self) -> None:
        if not self._is_on():
            return
        self._jobs[0].report()
        self._jobs.popleft()
        if self._jobs:
            self._start()


class _Job:
    """A queued job, which executes when its latency has passed or a blocking call forces it."""

    def __init__(
        self, work: Callable[..., Any], args: tuple[object, ...], done: asyncio.Future[Any]
    ) -> None:
        self._work = work
        self._args = args
        self._done = done
        self._outcome: tuple[Any, BaseException | None] | None = None

    def do(self) -> None:
        if self._outcome is None:
            try:
                self._outcome = self._work(*self._args), None
            except Exception as error:
                self._outcome = None, error

    def report(self) -> None:
        self.do()
        assert self._outcome is not None
        result, error = self._outcome
        if self._done.done():
            return
        if error is None:
            self._done.set_result(result)
        else:
            self._done.set_exception(error)
