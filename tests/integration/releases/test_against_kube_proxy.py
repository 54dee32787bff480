"""Clients of a Service see the same on our cluster as behind kube-proxy."""

from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.support.traffic_differential import compare
from tests.support.traffic_differential.histories import THEMES

pytestmark = [pytest.mark.needs(*compare.REQUIREMENTS), pytest.mark.timeout(600)]


def reports_on(seeds, kind):
    """Return the reports of the seeds that differ."""
    reports = []
    with TemporaryDirectory(dir="/tmp") as name:  # tmp_path is too long for the kubelet's sockets
        compare.run(seeds, Path(name), reports.append, kind)
    assert len(reports) == len(seeds)
    return [report for report in reports if "DIFFERS" in report]


@pytest.mark.parametrize(
    "kind",
    [
        "root",
        pytest.param(
            "rootless", marks=pytest.mark.needs("setpriv", "newuidmap", "user-namespaces")
        ),
    ],
)
def test_a_history_of_each_theme_is_equal(kind):
    differing = reports_on(range(len(THEMES)), kind)
    assert not differing, "\n".join(differing)
