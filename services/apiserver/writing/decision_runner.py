"""Runs the synchronous logic of a request, such as validation, without blocking the event loop.

Such a function, like any decision, cannot await. So it is started again in two cases:

- It raises `MissingInput` if it needs data from the network, such as the response of a conversion
  webhook. The data is fetched and cached before the next attempt.
- It spends too long on users' CEL expressions. The next attempt runs in a thread.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from pybernetes.cel import inline_budget
from pybernetes.machinery.errors import Internal

from ..core.missing_input import MissingInput

TRIES_MAX: Final = 1_000
"""Each attempt may discover one more missing input, after the previous one was fetched."""


async def run_decision[T](decide: Callable[[], T]) -> T:
    """Run a decision, fetching missing inputs and retrying. It must be safe to repeat."""
    for _ in range(TRIES_MAX):
        try:
            return await _run_inline_or_in_thread(decide)
        except MissingInput as missing:
            await missing.fetch()
    raise Internal("too many rounds of fetching missing inputs")


async def _run_inline_or_in_thread[T](decide: Callable[[], T]) -> T:
    """Run a decision inline; restart it in a thread if it exceeds the inline budget."""
    inline_budget.begin()
    try:
        return decide()
    except inline_budget.InlineBudgetExceeded:
        pass
    finally:
        inline_budget.end()
    return await asyncio.to_thread(decide)
