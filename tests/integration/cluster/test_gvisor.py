"""Pybernetes in a gVisor sandbox, which lacks pidfds, mount namespaces, bridges and cgroups."""

import sys
from pathlib import Path

import pytest

from tests.support.gvisor import in_gvisor

TIMEOUT_S = 600
pytestmark = [pytest.mark.needs("runsc", "kubectl"), pytest.mark.timeout(TIMEOUT_S + 30)]


@pytest.mark.parametrize(
    ("as_root", "selection", "count"), [(True, "crash", 1), (False, "", 3)], ids=["root", "user"]
)
def test_a_users_suite_passes(as_root: bool, selection: str, count: int) -> None:
    suite = Path(__file__).with_name("inside_gvisor.py")
    options = ("--noconftest", "--config-file=/dev/null", f"--rootdir={suite.parent}")
    command = (sys.executable, "-m", "pytest", *options, "-pno:cacheprovider", "-k", selection)
    output = in_gvisor(*command, "-q", suite, as_root=as_root, timeout_s=TIMEOUT_S)
    assert output.splitlines()[-1].startswith(f"{count} passed")
