"""The first process of a traced container gets only the signals that PID 1 would."""

import asyncio
import json
import sys
import tempfile
from pathlib import Path

import pytest

from tests.support.local_cluster import run
from tests.support.runtime_bench import running
from tests.support.unprivileged import IMITATED
from tests.support.waiting import until

pytestmark = pytest.mark.needs("root", "libseccomp", "landlock")

SCRIPTS = {
    "deaf": "echo ready; exec sleep 1000",
    "trapping": "trap 'exit 7' TERM; echo ready; while true; do sleep 0.1; done",
}


async def exit_codes(directory: Path) -> dict[str, int]:
    async with running("plain", directory) as bench:
        runtime = bench.runtime
        await bench.sandbox()
        for name, script in SCRIPTS.items():
            await bench.start_until_output(script, name=name)
        until(lambda: runtime.ignores_stop_signal(bench.uid, "deaf"))
        assert not runtime.ignores_stop_signal(bench.uid, "trapping")
        await runtime.stop_container(bench.uid, "deaf", grace_s=1)
        await runtime.stop_container(bench.uid, "trapping", grace_s=60)
        observed = await runtime.inspect(bench.uid)
        return {name: observed.newest(name).exit_code for name in SCRIPTS}


def test_sigterm_reaches_only_a_first_process_with_a_handler() -> None:
    output = run(*IMITATED, sys.executable, "-m", __name__)
    assert json.loads(output) == {"deaf": 137, "trapping": 7}


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name:
        print(json.dumps(asyncio.run(exit_codes(Path(name)))))
