"""API Priority and Fairness: a flooding user does not starve others."""

import asyncio

import pytest

from pybernetes.machinery.errors import TooManyRequests
from pybernetes.services.apiserver.auth.authn import User
from pybernetes.services.apiserver.core.auth.grants import Access
from pybernetes.services.apiserver.core.flow_control.defaults import plain
from pybernetes.services.apiserver.flow_control.admission import Flow, FlowControl

KNOWN = "system:authenticated"
BOB, EVE = User("bob", (KNOWN,)), User("eve", (KNOWN,))
NODE = User("system:node:a", ("system:nodes", KNOWN))
POD = Access(verb="get", resource="pods", namespace="a")
LEASE = Access(verb="update", group="coordination.k8s.io", resource="leases", namespace="a")


class World:
    """Starts requests under flow control; they finish only when a test ends them."""

    def __init__(self, seats: int) -> None:
        self.control = FlowControl(seats, lambda group, plural: 950 if plural == "pods" else 0)
        self.on_started: list[str] = []
        self.refused: list[str] = []

    async def ask(self, user: User, access: Access = POD) -> Flow:
        flow = self.control.flow_of(user, access)
        try:
            await self.control.begin(flow, user, access)
        except TooManyRequests:
            self.refused.append(user.name)
        else:
            self.on_started.append(user.name)
        return flow

    async def rest(self) -> None:
        for _ in range(3):
            await asyncio.sleep(0)


async def test_a_flood_of_one_user_does_not_stop_others() -> None:
    world = World(10)
    async with asyncio.TaskGroup() as tasks:
        flood = [tasks.create_task(world.ask(EVE)) for _ in range(1000)]
        await world.rest()
        begun = len(world.on_started)
        assert 0 < begun <= 10
        # six queues of 50 requests hold the waiting ones
        assert len(world.refused) == 1000 - begun - 6 * 50

        await world.ask(NODE, LEASE)
        assert world.on_started[-1] == NODE.name
        waiting = tasks.create_task(world.ask(BOB))
        await world.rest()
        assert not waiting.done()
        flow = world.control.flow_of(EVE, POD)
        for _ in range(7):  # the flood has six queues, and Bob has one
            world.control.end(flow)
        await world.rest()
        assert waiting.done()  # ahead of hundreds of earlier requests
        for each in flood:
            each.cancel()
    assert flow.level.waiting == 0


async def test_whoever_leaves_gives_up_the_place() -> None:
    world = World(1)
    flow = await world.ask(EVE)
    await world.ask(EVE)  # uses a seat borrowed from another level
    async with asyncio.TaskGroup() as tasks:
        gone, left = tasks.create_task(world.ask(EVE)), tasks.create_task(world.ask(BOB))
        await world.rest()
        assert flow.level.waiting == 2
        world.control.end(flow)  # the seat may go to the request that is cancelled next
        gone.cancel()
        await world.rest()
        assert left.done()
    assert (flow.level.used, flow.level.waiting) == (2, 0)


async def test_a_level_borrows_what_others_do_not_need() -> None:
    world = World(100)
    flow = world.control.flow_of(BOB, POD)
    assert flow.level.seats == 9
    for _ in range(60):
        await world.ask(BOB)
    assert flow.level.used == 60
    assert flow.level.waiting == 0


async def test_without_priorities_reads_and_writes_have_a_limit_each() -> None:
    world = World(3)
    world.control.use(*plain(2, 1))
    write = Access(verb="create", resource="pods", namespace="a")
    for access in (POD, write, POD, write, POD):
        await world.ask(BOB, access)
    assert (len(world.on_started), len(world.refused)) == (3, 2)


@pytest.mark.parametrize(("verb", "width"), [("get", 1), ("list", 10)])
async def test_a_long_list_takes_more_seats(verb: str, width: int) -> None:
    assert World(10).control.width(Access(verb=verb, resource="pods")) == width
