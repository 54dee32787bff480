"""Waits until a cluster has no pending work."""

from pybernetes.client.settle import Components, NotSettledError
from pybernetes.testbed.settling import components_of as components_of


async def settle(components: Components, timeout_s: float, *, ignore_blocked: bool = False) -> None:
    """Wait until no work is pending. Raises AssertionError with the pending work."""
    try:
        await components.settle(timeout_s, ignore_blocked=ignore_blocked)
    except NotSettledError as error:
        raise AssertionError(str(error)) from None
