"""Polling for a state that has no event. A wait fails when the state has stopped changing."""

import asyncio
import inspect
import time
from collections.abc import Callable
from typing import Any

STALL_S = 90.0
STALLS_MAX = 10
"""The overall timeout for a state that keeps changing, as a multiple of `stall_s`."""
POLL_MIN_S = 0.005
POLL_MAX_S = 0.25
REST_FACTOR, REST_MAX_S = 3, 1.0
"""`until` rests so many times as long as its read took, up to this: a read may start a program."""
TRUTHY: Any = object()


class Progress:
    """Detects a stall: no new state has been observed for `stall_s`."""

    def __init__(self, stall_s: float = STALL_S) -> None:
        self._stall_s = stall_s
        self._seen: set[str] = set()
        self._started_s = self._changed_s = time.monotonic()

    def has_stalled(self, state: object) -> bool:
        now_s = time.monotonic()
        if (text := repr(state)) not in self._seen:
            self._seen.add(text)
            self._changed_s = now_s
        is_endless = now_s - self._started_s > STALLS_MAX * self._stall_s
        return is_endless or now_s - self._changed_s > self._stall_s

    def next_poll_s(self, state: object, expected: object, what: str) -> float:
        """Return a delay that grows with the wait. Raises AssertionError after a stall."""
        expectation = what or ("a true value" if expected is TRUTHY else repr(expected))
        assert not self.has_stalled(state), f"waiting for {expectation}: still {state!r}"
        return min(POLL_MAX_S, max(POLL_MIN_S, (time.monotonic() - self._started_s) / 10))


def until(
    read: Callable[[], Any],
    expected: object = TRUTHY,
    *,
    what: str = "",
    ignoring: tuple[type[Exception], ...] = (),
) -> Any:
    """Poll until `read` returns `expected`, or by default any true value; return the value."""
    __tracebackhide__ = True
    progress = Progress()
    while True:
        started_s = time.monotonic()
        try:
            if _matches(value := read(), expected):
                return value
        except ignoring as error:
            value = error
        rest_s = min(REST_FACTOR * (time.monotonic() - started_s), REST_MAX_S)
        time.sleep(max(rest_s, progress.next_poll_s(value, expected, what)))


def until_logged(read_log: Callable[[], str], text: str) -> None:
    """Wait for text in a service's log: a line may be written after the response that caused it."""
    __tracebackhide__ = True
    try:
        until(lambda: text in read_log(), what=f"{text!r} in the log")
    except AssertionError as error:
        error.add_note(read_log())
        raise


async def eventually(read: Callable[[], Any], expected: object = TRUTHY) -> Any:
    """Like `until`, on the event loop. `read` may return an awaitable."""
    __tracebackhide__ = True
    progress = Progress()
    while True:
        if inspect.isawaitable(value := read()):
            value = await value
        if _matches(value, expected):
            return value
        await asyncio.sleep(progress.next_poll_s(value, expected, ""))


def _matches(value: object, expected: object) -> bool:
    return bool(value) if expected is TRUTHY else value == expected
