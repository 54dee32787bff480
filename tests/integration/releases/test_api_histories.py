"""Generated histories of requests get the same answers as from kube-apiserver."""

import pytest

from tests.support.api_differential import compare
from tests.support.api_differential.kinds import ROTATION

pytestmark = [pytest.mark.core, pytest.mark.needs("kube-controller-manager", "etcd")]


@pytest.mark.timeout(600)
def test_every_kind_answers_as_in_kubernetes(tmp_path):
    reports = []
    differing = compare.run(range(len(ROTATION)), tmp_path, reports.append)
    assert differing == 0, "\n".join(each for each in reports if "DIFFERS" in each)
