"""A traced container reaches its own processes and files, and not those of the node's user."""

import asyncio
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests.support.local_cluster import run
from tests.support.runtime_bench import Bench, running
from tests.support.traced_container import Container
from tests.support.unprivileged import IMITATED

pytestmark = pytest.mark.needs("root", "libseccomp", "landlock")

WAIT = "trap 'exit 143' TERM; echo $$; sleep 1000 & wait"


async def reach(bench: Bench, pid: int | str) -> list[str]:
    """Return how a command in the container `main` can reach a process."""
    script = f"kill -0 {pid} && echo signal; cat /proc/{pid}/environ >/dev/null && echo inspect"
    return await bench.command(f"({script}) 2>/dev/null")


async def observe(directory: Path, *, share_processes: bool) -> dict[str, list[str]]:
    async with running("plain", directory) as bench:
        await bench.sandbox(share_processes=share_processes)
        await bench.start_until_output(WAIT)
        (own_pid,) = await bench.logs_so_far()
        await bench.start_until_output(WAIT, name="sidecar")
        sidecar_pid = (await bench.runtime.inspect(bench.uid)).newest("sidecar").pid
        await bench.restart_agent()
        pids = {"own": own_pid, "first": 1, "sidecar": sidecar_pid, "user's": os.getpid()}
        reached = {name: await reach(bench, pid) for name, pid in pids.items()}
        await bench.command("kill 1")
        assert (await bench.until_ended()).newest("main").exit_code == 143
    return reached


@pytest.mark.parametrize("share_processes", [False, True])
def test_a_command_reaches_only_the_processes_that_it_would_in_namespaces(share_processes) -> None:
    output = run(*IMITATED, sys.executable, "-m", __name__, json.dumps(share_processes))
    assert json.loads(output) == {
        "own": ["signal", "inspect"],
        "first": ["signal", "inspect"],
        "sidecar": ["signal"] if share_processes else [],
        "user's": [],
    }


def test_the_kernel_refuses_what_the_tracer_does_not_translate(tmp_path: Path) -> None:
    secret = tmp_path / "secret"
    secret.write_text("made up")
    with secret.open() as file, subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        code = f"""
print(attempt(open, "/proc/{os.getpid()}/fd/{file.fileno()}"))
print(libc.sigqueue({process.pid}, 0, 0) and errno.errorcode[ctypes.get_errno()])
"""
        reading, signalling = Container(tmp_path).run(code).split()
    assert reading == "EACCES"
    has_scopes = tuple(map(int, os.uname().release.split(".")[:2])) >= (6, 12)
    assert signalling == "EPERM" or not has_scopes


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name:
        print(json.dumps(asyncio.run(observe(Path(name), share_processes=json.loads(sys.argv[1])))))
