"""The shortest soak run: every activity works, and every process is restarted and measured."""

from pathlib import Path

import pytest

from tests.support.soak.judge import MEMORY
from tests.support.soak.run import run


@pytest.mark.needs("kubectl", "helm")
@pytest.mark.timeout(600)
def test_a_short_soak_run_passes(tmp_path: Path) -> None:
    result = run(1, tmp_path, lambda text: None)
    assert result.problems == []
    subjects = {subject for subject, measure in result.samples if measure == MEMORY}
    assert subjects == {
        *("store-1", "apiserver", "scheduler", "controller", "proxy", "node-1", "supervisor")
    }
    assert len(result.durations_s["restart"]) > len(subjects)
