"""A container sees the same on the process runtime as on containerd, in any mode and host."""

import pytest

from tests.support.container_differential import pods, sides
from tests.support.container_differential.compare import HOSTS, MODES, REQUIREMENTS, differences

pytestmark = pytest.mark.needs(*REQUIREMENTS)

SEEDS = [*range(1, 20), 23, 33, 45, 53, 79, 99, 101, 180]
CASES = [pods.generate(seed) for seed in SEEDS]
"""The last seeds have rare combinations. `make differential PART=containers` runs more."""
CORE = [("root", "strict"), ("rootless", "lax"), ("traced", "strict")]
SIDES = [
    pytest.param(mode, host, marks=[pytest.mark.core] if (mode, host) in CORE else [])
    for mode in MODES
    for host in HOSTS
]


@pytest.fixture(scope="module")
def reference():
    reports = sides.run_cases(CASES, "cri")
    assert sum("probe end" in report for report in reports.values()) > len(CASES) / 2
    return reports


@pytest.mark.timeout(600)
@pytest.mark.parametrize(("mode", "host"), SIDES)
def test_generated_pods_report_the_same(reference, mode, host):
    ours = sides.run_cases(CASES, mode, host)
    for case in CASES:
        assert differences(case, mode, reference[case.name], ours[case.name]) == [], case
