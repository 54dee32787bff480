"""Runs some seeds of `make interruptions`."""

import subprocess
import sys

import pytest

from tests.support.interrupted_clusters.__main__ import NEEDS
from tests.support.paths import ROOT

pytestmark = [pytest.mark.timeout(900), pytest.mark.needs(*NEEDS)]


@pytest.mark.parametrize("seeds", [pytest.param("4", marks=pytest.mark.core), "5-12", "13-20"])
def test_an_interruption_leaves_nothing(seeds: str) -> None:
    command = (sys.executable, "-m", "tests.support.interrupted_clusters", "--jobs=1", seeds)
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
