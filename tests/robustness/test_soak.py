"""The shortest soak run: the bursts of bad clients, a restart of each process, and one round."""

from pathlib import Path

import pytest

from tests.support.soak.judge import Verdict
from tests.support.soak.run import DISCONNECTS, REFUSALS, run
from tests.support.soak.usage import DESCRIPTORS, MEMORY

PROCESSES = ("store-1", "apiserver", "scheduler", "controller", "proxy", "node-1", "supervisor")


@pytest.mark.needs("helm", "root", "busybox")
@pytest.mark.timeout(900)
def test_a_short_soak_run_passes(tmp_path: Path) -> None:
    result = run(0, tmp_path, lambda text: None)
    assert not result.problems, "\n".join([*result.problems, f"Logs: {tmp_path}/cluster/logs"])
    assert {key for key, trend in result.trends.items() if trend.verdict is Verdict.LEVEL} == {
        (part, name, measure)
        for part in (DISCONNECTS, REFUSALS)
        for name in PROCESSES
        for measure in (MEMORY, DESCRIPTORS)
    }
    assert len(result.durations_s["planned restart"]) > len(PROCESSES)
    assert result.durations_s["failing pulls"]
