"""No process outlives its container, even without a PID namespace or a cgroup."""

import os
import signal
from pathlib import Path

import pytest

from pybernetes.engine.client import Engine
from pybernetes.engine.spec import PLAIN, Spec
from pybernetes.linux.pids import start_time, wait_until_gone
from tests.support.waiting import eventually

pytestmark = [pytest.mark.quick, pytest.mark.invariant, pytest.mark.needs("setsid")]

LEFTOVER = "sh -c 'echo $$ >pid.new; mv pid.new pid; exec sleep 999' >/dev/null 2>&1"
STARTS = {
    "in its process group": f"{LEFTOVER} &",
    "in a session of its own": f"setsid {LEFTOVER} &",
    "as a daemon": f"(setsid {LEFTOVER} &) &",
}


@pytest.mark.sampled
@pytest.mark.parametrize("starter", ["container", "container without output", "exec"])
@pytest.mark.parametrize("start", STARTS.values(), ids=STARTS)
async def test_a_background_process_ends_with_its_container(tmp_path, start, starter):
    script = {"container": start, "exec": ""}.get(starter, f"exec >/dev/null 2>&1; {start}")
    argv = ["sh", "-c", f"{script}\nexec sleep 999"]
    spec = Spec(PLAIN, argv=argv, env={"PATH": os.environ["PATH"]}, working_dir=str(tmp_path))
    engine = Engine(tmp_path)
    await engine.start(container := await engine.create(tmp_path / "main", spec))
    if starter == "exec":
        session = await engine.exec(container, ["sh", "-c", start], tty=False, stdin=False)
        assert await session.wait() == 0
        await session.close()
    await engine.close()
    await eventually((tmp_path / "pid").exists)
    leftover = int((tmp_path / "pid").read_text())
    state = container.started()
    assert start_time(leftover)
    os.kill(state.pid, signal.SIGKILL)
    await wait_until_gone(state.shim)
    await eventually(lambda: not Path(f"/proc/{leftover}").exists())
    assert container.exited().code == 137


async def test_a_shim_reaps_the_orphans_of_a_running_container(tmp_path):
    script = "(sh -c 'echo $$ >pid.new; mv pid.new pid' &); exec sleep 999"
    env = {"PATH": os.environ["PATH"]}
    spec = Spec(PLAIN, argv=["sh", "-c", script], env=env, working_dir=str(tmp_path))
    engine = Engine(tmp_path)
    await engine.start(container := await engine.create(tmp_path / "main", spec))
    await engine.close()
    await eventually((tmp_path / "pid").exists)
    await eventually(lambda: not Path("/proc", (tmp_path / "pid").read_text().strip()).exists())
    os.kill((state := container.running()).pid, signal.SIGKILL)
    await wait_until_gone(state.shim)
