"""API Priority and Fairness: a flooding user does not starve others."""

import asyncio
from dataclasses import replace

import pytest

from pybernetes.machinery.errors import TooManyRequests
from pybernetes.services.apiserver.auth.authn import User
from pybernetes.services.apiserver.core.auth.grants import Access
from pybernetes.services.apiserver.core.flow_control.defaults import (
    LEVELS,
    SCHEMAS,
    max_in_flight_objects,
)
from pybernetes.services.apiserver.filters.flow_control import Flow, FlowControl

AUTHENTICATED = "system:authenticated"
BOB = User("bob", (AUTHENTICATED,))
EVE = User("eve", (AUTHENTICATED,))
NODE = User("system:node:a", ("system:nodes", AUTHENTICATED))
POD = Access(verb="get", resource="pods", namespace="a")
LEASE = Access(verb="update", group="coordination.k8s.io", resource="leases", namespace="a")


class FakeServer:
    """Starts requests under flow control; they finish only when a test ends them."""

    def __init__(self, seats: int) -> None:
        self.control = FlowControl(seats, lambda group, plural: 950 if plural == "pods" else 0)
        self.on_started: list[str] = []
        self.rejected: list[str] = []

    async def request(self, user: User, access: Access = POD) -> Flow:
        flow = self.control.flow_of(user, access)
        try:
            await self.control.begin(flow, user, access)
        except TooManyRequests:
            self.rejected.append(user.name)
        else:
            self.on_started.append(user.name)
        return flow

    async def run_pending(self) -> None:
        for _ in range(3):
            await asyncio.sleep(0)


async def test_request_flood_from_one_user_does_not_starve_others() -> None:
    server = FakeServer(10)
    async with asyncio.TaskGroup() as tasks:
        flood = [tasks.create_task(server.request(EVE)) for _ in range(1000)]
        await server.run_pending()
        started = len(server.on_started)
        assert 0 < started <= 10
        # six queues of 50 requests hold the waiting ones
        assert len(server.rejected) == 1000 - started - 6 * 50

        await server.request(NODE, LEASE)
        assert server.on_started[-1] == NODE.name
        waiting = tasks.create_task(server.request(BOB))
        await server.run_pending()
        assert not waiting.done()
        flow = server.control.flow_of(EVE, POD)
        for _ in range(7):  # the flood has six queues, and Bob has one
            server.control.end(flow)
        await server.run_pending()
        assert waiting.done()  # ahead of hundreds of earlier requests
        for each in flood:
            each.cancel()
    assert flow.level.waiting == 0


async def test_cancelled_request_releases_its_slot() -> None:
    server = FakeServer(1)
    flow = await server.request(EVE)
    await server.request(EVE)  # uses a seat borrowed from another level
    async with asyncio.TaskGroup() as tasks:
        cancelled = tasks.create_task(server.request(EVE))
        remaining = tasks.create_task(server.request(BOB))
        await server.run_pending()
        assert flow.level.waiting == 2
        server.control.end(flow)  # the seat may go to the request that is cancelled next
        cancelled.cancel()
        await server.run_pending()
        assert remaining.done()
    assert (flow.level.used, flow.level.waiting) == (2, 0)


async def test_priority_level_borrows_idle_seats() -> None:
    server = FakeServer(100)
    flow = server.control.flow_of(BOB, POD)
    assert flow.level.seats == 9
    for _ in range(60):
        await server.request(BOB)
    assert flow.level.used == 60
    assert flow.level.waiting == 0


async def test_without_apf_reads_and_writes_have_separate_limits() -> None:
    server = FakeServer(3)
    server.control.use(*max_in_flight_objects(2, 1))
    write = Access(verb="create", resource="pods", namespace="a")
    for access in (POD, write, POD, write, POD):
        await server.request(BOB, access)
    assert (len(server.on_started), len(server.rejected)) == (3, 2)


@pytest.mark.parametrize(
    ("seats", "verb", "name", "width"),
    [
        (1000, "get", "", 1),
        (1000, "list", "", 10),
        (1000, "list", "web", 1),
        (300, "list", "", 4),
        (10, "list", "", 1),
    ],
)
async def test_large_list_takes_more_seats_but_leaves_room_for_other_flows(
    seats: int, verb: str, name: str, width: int
) -> None:
    control = FakeServer(seats).control
    access = Access(verb=verb, resource="pods", name=name)
    assert control.width(control.flow_of(BOB, access), access) == width


@pytest.mark.parametrize(("has_initial_events", "width"), [(True, 10), (False, 1)])
async def test_initial_events_take_a_lists_seats(has_initial_events: bool, width: int) -> None:
    control = FakeServer(1000).control
    access = Access(verb="watch", resource="pods")
    flow = control.flow_of(BOB, access)
    assert control.width(flow, access, has_initial_events=has_initial_events) == width


@pytest.mark.parametrize("field", ["verb", "group", "resource", "subresource", "namespace", "path"])
def test_a_cached_flow_is_not_used_for_a_different_request(field: str) -> None:
    control = FakeServer(100).control
    user = User("system:kube-scheduler", (AUTHENTICATED,))
    other = replace(LEASE, **{field: "" if getattr(LEASE, field) else "other"})
    requests = [(user, LEASE), (user, other), (BOB, LEASE), (replace(NODE, name=BOB.name), LEASE)]
    levels = [control.flow_of(*each).schema.level for each in requests]
    assert levels == ["leader-election", "workload-high", "global-default", "node-high"]


async def test_a_level_without_shares_runs_one_request_at_a_time() -> None:
    limited = {
        "nominalConcurrencyShares": 0,
        "borrowingLimitPercent": 0,
        "limitResponse": {"type": "Reject"},
    }
    jail = {"metadata": {"name": "global-default"}, "spec": {"type": "Limited", "limited": limited}}
    server = FakeServer(100)
    server.control.use(SCHEMAS, [*LEVELS, jail])
    flow = await server.request(BOB)
    await server.request(EVE)
    server.control.end(flow)
    await server.request(EVE)
    assert (server.on_started, server.rejected) == (["bob", "eve"], ["eve"])
