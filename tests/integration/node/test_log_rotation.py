"""Container log rotation in the process runtime."""

from contextlib import aclosing
from pathlib import Path

import pytest

from pybernetes.component.clock import SystemClock
from pybernetes.services.nodeagent.core.node.settings import Bytes, Settings
from pybernetes.services.nodeagent.runtime.process.runtime import ProcessRuntime
from pybernetes.services.nodeagent.runtime.protocol import ContainerConfig, SandboxConfig
from tests.support import one_node

pytestmark = pytest.mark.quick

FILE_BYTES = 4096
FILES = 3
LINES = 150
"""Lines per batch: more than one log file holds, but fewer than all files together."""
COUNT = """
import sys
for begin in sys.stdin:
    for number in range(int(begin), int(begin) + %d):
        print(number, flush=True)
"""


async def test_following_a_log_misses_no_lines_across_rotation(tmp_path: Path) -> None:
    node = one_node.config(tmp_path, "127.77", "process")  # as in rootless mode
    settings = Settings(container_log_max_size=Bytes(FILE_BYTES), container_log_max_files=FILES)
    runtime = ProcessRuntime(node, SystemClock(), settings=settings)
    await runtime.start(lambda _uid: None)
    pod = SandboxConfig(uid="u", name="web", namespace="default", hostname="web", ip=node.node_ip)
    command = ["python3", "-c", COUNT % LINES]
    container = ContainerConfig(name="main", attempt=0, image="", command=command, stdin=True)
    try:
        await runtime.create_sandbox(pod)
        await runtime.start_container("u", container)
        session = await runtime.attach("u", "main", stdin=True)
        async with aclosing(runtime.logs("u", "main", 0, follow=True)) as lines:
            for start in range(0, 10 * LINES, LINES):
                await session.write(b"%d\n" % start)
                numbers = [int((await anext(lines)).text) for _ in range(LINES)]
                assert numbers == list(range(start, start + LINES))
        await session.close()
        await runtime.stop_container("u", "main", 1)
        retained = [int(line.text) async for line in runtime.logs("u", "main", 0, follow=False)]
        assert retained == list(range(retained[0], 10 * LINES))
        assert len(retained) > LINES
        files = list((node.data_dir / "pods/u/containers/main/0").glob("log*"))
        assert len(files) == FILES
    finally:
        await runtime.remove_sandbox("u")
        await runtime.close()
