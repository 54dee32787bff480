"""The soak test's overload phase, too short to judge memory."""

from pathlib import Path

import pytest

from tests.support.soak import overload

OVERLOAD_S = 12
STEP_S = 0.4


@pytest.mark.timeout(300)
@pytest.mark.parametrize("transport", ["h2", "grpcio"])
def test_overload_only_slows_the_writers(tmp_path: Path, transport: str) -> None:
    seen = overload.run(OVERLOAD_S, tmp_path, lambda text: None, transport=transport, step_s=STEP_S)
    assert not seen.failures, f"{seen.report()}\nLogs: {tmp_path}/cluster/logs"
    assert set(seen.ready_since) == {"node-1"}
    assert set(seen.holders) >= {"kube-scheduler", "kube-controller-manager", "node-1"}
    assert seen.watch_delays_s
