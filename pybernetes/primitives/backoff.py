"""Exponential backoff that is safe for any number of attempts."""

import random

_DOUBLINGS_MAX = 62  # exceeds any delay in use; bounds the exponent


def delay_s(attempt: int, *, initial_s: float, max_s: float, rng: random.Random) -> float:
    """Return the delay in seconds after failed attempt `attempt` (0 is the first).

    The delay doubles from `initial_s` up to `max_s`. Random jitter subtracts up to half, so that
    clients that failed together do not retry together.
    """
    return doubled_s(attempt, initial_s=initial_s, max_s=max_s) * (0.5 + 0.5 * rng.random())


def doubled_s(attempt: int, *, initial_s: float, max_s: float) -> float:
    """Return the exponential delay without jitter, in seconds."""
    return min(max_s, initial_s * float(2 ** min(max(attempt, 0), _DOUBLINGS_MAX)))
