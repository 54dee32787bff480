"""Each application of the catalogue fails where it fails on Kubernetes, and its twin passes."""

from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.support.catalogue import compare
from tests.support.catalogue.verdicts import DOCKER, KUBERNETES, ROOT, ROOTLESS

pytestmark = [pytest.mark.needs(*compare.REQUIREMENTS), pytest.mark.timeout(1500)]


@pytest.mark.parametrize(
    "clusters", [[ROOT, ROOTLESS, DOCKER], [KUBERNETES]], ids=["ours", "reference"]
)
def test_every_entry_gets_its_verdict(clusters):
    with TemporaryDirectory(dir="/tmp") as name:  # tmp_path is too long for the kubelet's sockets
        results = compare.play(compare.ENTRIES, clusters, Path(name))
    wrong = [result.describe() for result in results if not result.is_accepted]
    assert not wrong, "\n".join(wrong)
