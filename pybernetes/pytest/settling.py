"""Waits until a cluster has no pending work."""

from pybernetes.client.settle import Components, NotSettledError
from pybernetes.testbed.settling import components_of as components_of


async def settle(components: Components, timeout_s: float, *, ignore_blocked: bool = False) -> None:
    """Wait until the cluster's components have handled every write so far.

    With `ignore_blocked`, pods that cannot start and writes that keep failing are not waited for.
    After the timeout, raises an AssertionError that lists the pending work.
    """
    try:
        await components.settle(timeout_s, ignore_blocked=ignore_blocked)
    except NotSettledError as error:
        raise AssertionError(str(error)) from None
