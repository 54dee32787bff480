"""Fault injection runs against the store, and one against etcd to validate the suite.

For long runs: `python -m pybernetes.testing.robustness --seeds 1-200`.
"""

import os
import random
from pathlib import Path

import pytest

from pybernetes.testing.robustness.__main__ import GUARANTEES
from pybernetes.testing.robustness.faults import CLOCK_FAULTS, DISK_FAULTS, FAULTS, NETWORK_FAULTS
from pybernetes.testing.robustness.members import Kind
from pybernetes.testing.robustness.network import MemberNetwork, NetworkUnavailable
from pybernetes.testing.robustness.run import Plan, Report, run

SECONDS = 6.0

SUCCESSES_MIN = 10
"""The minimum number of successful operations for a meaningful run.

A single member that is killed repeatedly barely exceeds it.
"""

pytestmark = [
    pytest.mark.needs("setpriv"),
]


@pytest.fixture(scope="module")
def available_faults() -> tuple[str, ...]:
    """Return the fault kinds that this machine and user can inject."""
    if os.geteuid() != 0:
        return tuple(
            kind for kind in FAULTS if kind not in NETWORK_FAULTS | DISK_FAULTS | CLOCK_FAULTS
        )
    try:
        MemberNetwork(["s1", "s2"], random.Random()).close()
    except NetworkUnavailable:
        return tuple(kind for kind in FAULTS if kind not in NETWORK_FAULTS)
    return tuple(FAULTS)


async def run_and_check(plan: Plan, directory: Path) -> Report:
    report = await run(plan, directory)
    if report.violations:
        report.history.save(directory / "history.jsonl")
        pytest.fail(f"seed {plan.seed}, kept in {directory}:\n" + "\n".join(report.violations[:5]))
    assert report.history.outcomes()["ok"] > SUCCESSES_MIN
    assert report.injected.total() > 0
    return report


@pytest.mark.parametrize(
    "seed", [1, *(pytest.param(each, marks=pytest.mark.long) for each in (2, 3))]
)
async def test_store_upholds_its_guarantees_under_faults(
    seed: int, tmp_path: Path, available_faults: tuple[str, ...]
) -> None:
    await run_and_check(Plan(seed=seed, seconds=SECONDS, faults=available_faults), tmp_path)


@pytest.mark.core
async def test_single_member_upholds_its_guarantees_under_faults(tmp_path: Path) -> None:
    seconds = 2 * SECONDS  # on slow machines the member is restarting most of the time
    await run_and_check(
        Plan(members=1, seconds=seconds, faults=("kill", "pause", "term")), tmp_path
    )


@pytest.mark.needs("etcd")
async def test_etcd_upholds_the_expected_guarantees(
    tmp_path: Path, available_faults: tuple[str, ...]
) -> None:
    plan = Plan(
        kind=Kind.ETCD, seconds=SECONDS, faults=available_faults, promises=GUARANTEES[Kind.ETCD]
    )
    await run_and_check(plan, tmp_path)
