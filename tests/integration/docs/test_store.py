"""The blocks in docs/store.md that start members run and print the documented output."""

import asyncio
import os
import re
import signal
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc

from pybernetes.testing.ports import free_port
from tests.support.document_steps import Step, steps
from tests.support.paths import ROOT

DOCUMENT = ROOT / "docs" / "store.md"
ADDRESS = re.compile(r"127\.0\.0\.1:\d+")
START_TIMEOUT_S = 20.0
STEP_TIMEOUT_S = 40.0
MARK = "-- done with"


class Ports:
    """Maps the document's ports to free ones."""

    def __init__(self) -> None:
        self._free: dict[str, str] = {}

    def __call__(self, text: str) -> str:
        """Return the text with the document's ports replaced."""
        return ADDRESS.sub(lambda found: self._free_address(found[0]), text)

    def _free_address(self, address: str) -> str:
        return self._free.setdefault(address, f"127.0.0.1:{free_port()}")


class Shell:
    """A shell in its own directory, and the members that it has started."""

    def __init__(self, bash: asyncio.subprocess.Process, ports: Ports, stderr_path: Path) -> None:
        self._bash = bash
        self._ports = ports
        self._stderr_path = stderr_path
        self._started: list[str] = []

    async def run(self, step: Step) -> None:
        """Run one step and check its exit code and output."""
        assert self._bash.stdin is not None
        assert self._bash.stdout is not None
        step = Step(self._ports(step.command), [self._ports(line) for line in step.wanted])
        is_member = step.command.endswith("&")
        if not is_member:
            for address in self._started:
                await wait_until_serving(address)
            self._started.clear()
        self._bash.stdin.write(f"{step.command}\nprintf '\\n{MARK} %s\\n' $?\n".encode())
        try:
            async with asyncio.timeout(STEP_TIMEOUT_S):
                printed = (await self._bash.stdout.readuntil(f"\n{MARK} ".encode())).decode()
                code = int(await self._bash.stdout.readline())
        except TimeoutError, asyncio.IncompleteReadError:
            raise AssertionError(
                f"{step.command}\ndid not end\n{self._stderr_path.read_text()}"
            ) from None
        assert code == 0, f"{step.command}\nended with {code}\n{self._stderr_path.read_text()}"
        step.check(printed.removesuffix(f"\n{MARK} ").splitlines())
        if is_member:
            listen = re.search(r"--listen=(\S+)", step.command)
            self._started.append(listen[1] if listen else self._ports("127.0.0.1:2379"))


@asynccontextmanager
async def shell(directory: Path) -> AsyncIterator[Shell]:
    """Yield a shell; on exit, kill it and every process that it started."""
    ports = Ports()
    stderr_path = directory / "stderr"
    environment = {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "PYTHONPATH": os.environ.get("PYTHONPATH", ""),
        "ETCDCTL_API": "3",
        "ETCDCTL_ENDPOINTS": ports("127.0.0.1:2379"),
        "PYBERNETES_STORE_LISTEN": ports("127.0.0.1:2379"),
        "PYBERNETES_STORE_PEER_LISTEN": ports("127.0.0.1:2380"),
        "PYBERNETES_STORE_INITIAL_CLUSTER": ports("store-1=127.0.0.1:2380"),
    }
    with stderr_path.open("wb") as stderr:
        bash = await asyncio.create_subprocess_exec(
            "bash",
            "--norc",
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=stderr,
            cwd=directory,
            env=environment,
            start_new_session=True,
        )
    try:
        yield Shell(bash, ports, stderr_path)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(bash.pid, signal.SIGKILL)  # bash and its members have their own session
        await bash.communicate()


async def wait_until_serving(address: str) -> None:
    """Wait until a member reports SERVING, as it would by the time a user types the next
    command.
    """
    async with grpc.aio.insecure_channel(address) as channel:
        stub: Any = health_pb2_grpc.HealthStub(channel)
        request = health_pb2.HealthCheckRequest()
        try:
            async for response in stub.Watch(request, timeout=START_TIMEOUT_S, wait_for_ready=True):
                if response.status == health_pb2.HealthCheckResponse.SERVING:
                    return
        except grpc.aio.AioRpcError as error:
            raise AssertionError(f"{address} does not serve: {error.details()}") from None
    raise AssertionError(f"{address} does not serve")


@pytest.mark.parametrize(("name", "min_steps"), [("one member", 4), ("three members", 18)])
@pytest.mark.needs("etcdctl")
async def test_blocks_print_the_documented_output(
    tmp_path: Path, name: str, min_steps: int
) -> None:
    doc_steps = steps(DOCUMENT.read_text(), name)
    assert len(doc_steps) >= min_steps, "the document has lost blocks, or their marks"
    async with shell(tmp_path) as terminal:
        for step in doc_steps:
            await terminal.run(step)


@pytest.mark.parametrize(
    ("block", "message"),
    [
        ("$ echo a\nb\n", "but printed ['a']"),
        ("$ echo a\n", "but printed ['a']"),
        ("$ echo b ... c\nb\nc\n", "should print"),
        ("$ false\n", "ended with 1"),
        ("$ exit\n", "did not end"),
        ("$ pybernetes-store --no-such-flag\n", "ended with 2"),
    ],
)
async def test_failing_block_is_detected(tmp_path: Path, block: str, message: str) -> None:
    (step,) = steps(f"<!-- runs: it -->\n```console\n{block}```\n", "it")
    async with shell(tmp_path) as terminal:
        with pytest.raises(AssertionError, match=re.escape(message)):
            await terminal.run(step)
