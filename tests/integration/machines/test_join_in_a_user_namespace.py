"""The smallest `pybernetes join`, which any user can run."""

import json
import os
import subprocess
import sys

import pytest

from tests.support.paths import ROOT
from tests.support.requirements import UNSHARE


@pytest.mark.core
@pytest.mark.needs("user-namespaces")
def test_a_worker_joins_and_its_node_becomes_ready(tmp_path):
    output = subprocess.check_output(
        [*UNSHARE, sys.executable, "-m", "tests.support.machines.user_namespace"],
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": str(ROOT), "HOME": str(tmp_path), "no_proxy": "*"},
    )
    assert json.loads(output) == [["server", "worker"], ["server", "worker"]]
