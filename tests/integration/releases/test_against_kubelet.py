"""Generated pods behave as on a kubelet with containerd."""

import pytest

from tests.support.node_differential import compare
from tests.support.node_differential.histories import THEMES

pytestmark = [pytest.mark.needs("root", "kubelet", "busybox"), pytest.mark.timeout(1500)]


def test_a_history_of_each_theme_is_equal(tmp_path):
    reports = []
    differing = compare.run(range(len(THEMES)), tmp_path, reports.append)
    assert differing == 0, "\n".join(each for each in reports if "DIFFERS" in each)
