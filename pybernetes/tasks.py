"""The errors of task groups, and the timing of periodic tasks."""

import asyncio


def leaves(error: BaseException) -> list[BaseException]:
    """Return the exceptions in nested groups, or the exception itself."""
    if isinstance(error, BaseExceptionGroup):
        return [leaf for child in error.exceptions for leaf in leaves(child)]
    return [error]


EARLY_S = 0.002
"""How early a timer may fire: event loops round to milliseconds."""


def until_tick_s(period_s: float, *, after_s: float | None = None) -> float:
    """Return the delay until the event loop's time is the next multiple of the period.

    With `after_s`, it is the first multiple after that time, which may have passed.

    Periodic tasks use this to wake up together. In an idle cluster, a wake-up costs more CPU than
    the work itself, because the processor's caches are cold. All processes of a machine share the
    monotonic clock, so their ticks coincide too, and the store syncs their writes to disk together.
    """
    now_s = asyncio.get_running_loop().time()
    start_s = now_s if after_s is None else after_s
    # Without EARLY_S, a timer that has fired just before its tick would get the same tick again.
    ticks = (start_s + EARLY_S) // period_s
    return (ticks + 1) * period_s - now_s
