"""Shims are discovered through /proc, regardless of which agent started them."""

import json
import subprocess
import sys
from pathlib import Path

from pybernetes.engine.client import SHIM, kill_unfinished, shims
from pybernetes.engine.shim.protocol import RUN


def start(run: Path) -> subprocess.Popen[bytes]:
    """Start a sleeping process that has the command line of a shim."""
    run.mkdir(parents=True)
    wait = "import time; print(flush=True); time.sleep(100)"
    command = [sys.executable, "-c", wait, SHIM, RUN, run]
    process = subprocess.Popen(command, stdout=subprocess.PIPE)
    assert process.stdout is not None
    process.stdout.readline()  # its command line is readable only shortly after the start
    process.stdout.close()
    return process


async def test_only_shims_without_a_started_container_are_killed(tmp_path: Path) -> None:
    runs = [tmp_path / "pods" / uid / "containers" / "main" / "0" for uid in "ab"]
    elsewhere = tmp_path / "other" / "0"
    started = {run: start(run) for run in (*runs, elsewhere)}
    try:
        (runs[0] / "state.json").write_text(json.dumps({"started_at": "now"}))
        pids = {process.pid: run for run, process in started.items() if run != elsewhere}
        assert dict(shims(tmp_path / "pods", RUN)) == pids
        await kill_unfinished(tmp_path / "pods", lambda _: ())
        assert [process.poll() for process in started.values()] == [None, -9, None]
    finally:
        for process in started.values():
            process.kill()
            process.wait()
