"""Exec sessions without a client are limited, and their failures do not reach the agent."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from pybernetes.machinery.errors import Internal
from pybernetes.rpc.node import v1_pb2 as pb
from pybernetes.services.nodeagent.runtime.fake import FakeExec
from pybernetes.services.nodeagent.servicers.sessions import DETACHED_MAX, Sessions


class Shell(FakeExec):
    def __init__(self) -> None:
        super().__init__(["sh"], stdin=True)
        self.closed = asyncio.Event()

    async def close(self) -> None:
        self.closed.set()


class Broken(Shell):
    async def wait(self) -> int:
        raise OSError("the runtime is gone")


async def serve(sessions: Sessions, container: str, shell: Shell, message: pb.ExecInput) -> None:
    async def starting() -> Shell:
        return shell

    async def requests() -> AsyncIterator[pb.ExecInput]:
        yield message

    start = pb.ExecStart(command=["sh"], stdin=True, tty=True)
    async for _ in sessions.serve(("uid", container), start, starting(), requests()):
        pass


async def test_oldest_command_without_a_client_is_killed_at_its_containers_limit() -> None:
    other = Shell()
    shells = [Shell() for _ in range(DETACHED_MAX + 1)]
    async with asyncio.TaskGroup() as tasks:
        sessions = Sessions(tasks)
        await serve(sessions, "other", other, pb.ExecInput(detach=True))
        for shell in shells:
            await serve(sessions, "main", shell, pb.ExecInput(detach=True))
        await shells[0].closed.wait()
        assert not any(each.closed.is_set() for each in (other, *shells[1:]))
        for each in (other, *shells[1:]):
            await each.close_stdin()
    assert all(each.closed.is_set() for each in (other, *shells))


async def test_runtime_error_fails_only_its_call() -> None:
    shell = Broken()
    async with asyncio.TaskGroup() as tasks:
        with pytest.raises(ExceptionGroup) as raised:
            await serve(Sessions(tasks), "main", shell, pb.ExecInput(stdin_closed=True))
    assert raised.group_contains(Internal, match="the runtime is gone")
    assert shell.closed.is_set()
