"""Waits until a cluster and its operators have no pending work."""

from typing import TYPE_CHECKING

from pybernetes.client.settle import Components, NotSettledError
from pybernetes.testbed import operator
from pybernetes.testbed.settling import components_of as components_of

if TYPE_CHECKING:
    from .pyb import Cluster


async def settle(found: Components, timeout_s: float, *, ignore_blocked: bool = False) -> None:
    """Wait until no work is pending. Raises AssertionError with the pending work."""
    try:
        await found.settle(timeout_s, ignore_blocked=ignore_blocked)
    except NotSettledError as error:
        raise AssertionError(str(error)) from None


async def settle_all(cluster: "Cluster", timeout_s: float) -> None:
    """Wait for a cluster and for every operator that tests run on it. Raises AssertionError."""
    if operators := [each.operator for each in cluster.operators]:
        await operator.settle(operators, cluster.settled, timeout_s)
    else:
        await cluster.settled(timeout_s)
