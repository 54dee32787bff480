"""A service that exits with a traceback fails the test or the chaos run, although it restarts."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.local_cluster import PYBERNETES, LocalCluster
from tests.support.paths import ROOT

pytest_plugins = "pytester"

BUG = """
import os, sys

def crash_once(event, arguments):
    if event == "socket.__new__" and sys.argv[0] == "pybernetes-scheduler":
        if os.path.exists("crash"):
            os.remove("crash")
            raise RuntimeError("planted bug")

sys.addaudithook(crash_once)
"""
TESTS = """
import pytest
from pybernetes.cluster import forks

def test_unexpected():
    forks.wait(forks.fork(lambda: 1 / 0))

@pytest.mark.crashes("KeyError")
def test_another_than_expected():
    forks.wait(forks.fork(lambda: 1 / 0))

@pytest.mark.crashes("ZeroDivisionError")
def test_expected():
    forks.wait(forks.fork(lambda: 1 / 0))
"""


def test_a_crash_fails_a_test_unless_it_is_expected(pytester: pytest.Pytester) -> None:
    shutil.copy(ROOT / "tests" / "conftest.py", pytester.path)
    (pytester.path / "test_it.py").write_text(TESTS)
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(passed=3, errors=2)
    result.stdout.fnmatch_lines(["*teardown of test_unexpected*", "* crashed (pid *", "ZeroDiv*"])


@pytest.mark.crashes("planted bug")
def test_a_crash_fails_pybernetes_chaos(tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text(BUG)
    cluster = LocalCluster(tmp_path / "cluster", runtime="fake")
    cluster.up(env={**os.environ, "PYTHONPATH": str(tmp_path)})
    try:
        (cluster.data_dir / "crash").touch()
        flags = ("--seconds=2", "--faults=kill", "--targets=scheduler")
        command = (PYBERNETES, "chaos", f"--data-dir={cluster.data_dir}", *flags)
        result = subprocess.run(command, capture_output=True, text=True, check=False)
    finally:
        cluster.down()
    assert result.returncode == 1, result.stdout + result.stderr
    assert "pybernetes-scheduler crashed" in result.stdout
    assert "RuntimeError: planted bug" in result.stdout
