"""Generated pods behave as on a kubelet with containerd."""

from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.support.node_differential import compare
from tests.support.node_differential.histories import THEMES

pytestmark = [pytest.mark.needs("root", "kubelet", "busybox"), pytest.mark.timeout(1500)]


def test_a_history_of_each_theme_is_equal():
    reports = []
    with TemporaryDirectory(dir="/tmp") as name:  # tmp_path is too long for the kubelet's sockets
        differing = compare.run(range(len(THEMES)), Path(name), reports.append)
    assert differing == 0, "\n".join(each for each in reports if "DIFFERS" in each)
