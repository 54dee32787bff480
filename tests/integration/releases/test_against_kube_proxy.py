"""Clients of a Service see the same on a strict cluster as behind kube-proxy."""

from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.support.traffic_differential import compare
from tests.support.traffic_differential.histories import THEMES

pytestmark = [pytest.mark.needs(*compare.REQUIREMENTS), pytest.mark.timeout(600)]

ONE_POD_REFUSES = 50
"""A seed whose first fault is that one of three ready backends does not listen."""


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
        "strict",
        pytest.param(
            "rootless", marks=pytest.mark.needs("setpriv", "newuidmap", "user-namespaces")
        ),
    ],
)
def test_a_history_of_each_theme_is_equal(kind):
    differing = reports_on(range(len(THEMES)), kind)
    assert not differing, "\n".join(differing)


def test_a_default_cluster_differs_as_it_hides_a_pod_that_refuses():
    [report] = reports_on([ONE_POD_REFUSES], "default")
    lines = report.splitlines()
    first = next(index for index, line in enumerate(lines) if "other outcomes" in line)
    assert "refused" in lines[first - 1]
    assert "refused" not in lines[first]
