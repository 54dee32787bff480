"""A member that lags shows the current users and roles, even if it needs a snapshot for that."""

import asyncio

import pytest

from pybernetes.rpc.etcd import rpc_auth_pb2 as pb
from pybernetes.services.store.core import command as commands
from pybernetes.services.store.keyspace.authorized_store import Tokens
from pybernetes.services.store.servicers.auth import Auth
from tests.support.simulated_store.member import LOG_LIMITS
from tests.support.simulated_store.world import World
from tests.support.tcp import TcpLoop

START_S = 1.0
BEFORE = (commands.UserAdd("ann", b"", True), commands.RoleAdd("editor"))
MISSED = (
    commands.UserGrantRole("ann", "editor"),
    commands.RoleGrantPermission("editor", commands.PermissionType.READ, b"shared", b""),
    *(commands.Put(b"key", b"%d" % number, 0) for number in range(3 * LOG_LIMITS.snapshot_entries)),
)
"""So many writes that the leader no longer has the first in its log."""


async def roles_of_ann(auth):
    response = await auth.UserGet(pb.AuthUserGetRequest(name="ann"), None)
    return list(response.roles)


async def keys_of_editor(auth):
    response = await auth.RoleGet(pb.AuthRoleGetRequest(role="editor"), None)
    return [permission.key for permission in response.perm]


async def read_while_catching_up(world, read):
    async def write(changes):
        for change in changes:
            await world.call(leader, lambda life, change=change: life.store.write(change))

    def ask(life):
        tokens = Tokens(life.store, world.new_rng("tokens"), ttl_s=60)
        return read(Auth(life.store, tokens))

    await world.repair()
    leader = world.name_of(world.members["m0"].life.node.engine.leader)
    lagging = next(name for name in world.names if name != leader)
    await write(BEFORE)
    await world.check_convergence()
    await world.kill(lagging)
    await write(MISSED)
    for name in world.names:
        if name != lagging:
            world.tcp.cut(name, lagging)
    await world.settle(START_S)
    world.tcp.heal()
    member = world.members[lagging]
    state_before = member.life.store.machine.state
    result = await member.process.spawn(ask(member.life))
    assert member.life.store.machine.state is not state_before, "no snapshot was installed"
    return result


@pytest.mark.parametrize(
    ("read", "expected"), [(roles_of_ann, ["editor"]), (keys_of_editor, [b"shared"])]
)
def test_a_read_that_waits_for_a_snapshot_shows_the_snapshots_grants(read, expected):
    async def main():
        world = World("0", 3)
        try:
            return await read_while_catching_up(world, read)
        finally:
            await world.close()

    with asyncio.Runner(loop_factory=TcpLoop) as runner:
        assert runner.run(main()) == expected
