"""Each application of the catalogue fails where it fails on Kubernetes, and its twin passes.

Without subordinate IDs, and under the tracer, the cluster may refuse either one instead. Only an
entry with a `limit` that `up` has named may get another verdict.
"""

from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.support.catalogue import compare
from tests.support.catalogue.verdicts import CLUSTERS_WITH_GAPS, DOCKER, KUBERNETES, ROOT, ROOTLESS

pytestmark = [pytest.mark.needs(*compare.REQUIREMENTS), pytest.mark.timeout(1500)]


@pytest.mark.parametrize(
    "clusters",
    [[ROOT, ROOTLESS, DOCKER], CLUSTERS_WITH_GAPS, [KUBERNETES]],
    ids=["ours", "with-gaps", "reference"],
)
def test_every_entry_gets_its_verdict(clusters):
    with TemporaryDirectory(dir="/tmp") as name:  # tmp_path is too long for the kubelet's sockets
        results = compare.play(compare.ENTRIES, clusters, Path(name))
    wrong = [result.describe() for result in results if not result.is_accepted]
    assert not wrong, "\n".join(wrong)
