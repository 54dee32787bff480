"""Aligns periodic tasks, so that those of all services run together.

At rest, waking up costs more CPU than the work itself: the processor's caches are cold. A machine's
processes share the monotonic clock, so tasks that run at its whole multiples share one wake-up in
each process, and the store syncs their writes together.
"""

import asyncio

EARLY_S = 0.002
"""How early a timer may fire: event loops round to milliseconds."""


def until_tick_s(period_s: float, *, after_s: float | None = None) -> float:
    """Return the delay until the event loop's time is the next multiple of the period.

    With `after_s`, it is the first multiple after that time, which may have passed.
    """
    now_s = asyncio.get_running_loop().time()
    ticks = ((now_s if after_s is None else after_s) + EARLY_S) // period_s
    return (ticks + 1) * period_s - now_s
