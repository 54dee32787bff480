"""Pybernetes changes no process-wide setting of the program that uses it."""

import os
import subprocess
import sys

import pytest

from tests.support.paths import ROOT


@pytest.mark.core
def test_imports_clusters_operators_and_explore_leave_the_process_as_it_was(tmp_path):
    (tmp_path / "test_it.py").symlink_to(ROOT / "tests/support/user_process.py")
    variables = {name: value for name, value in os.environ.items() if not name.startswith("GRPC_")}
    variables.pop("PYBERNETES_TRANSPORT", None)
    result = subprocess.run(
        [sys.executable, "-m", "pytest", "-vv", f"--basetemp={tmp_path / 't'}"],
        cwd=tmp_path,
        env=variables | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
    )
    assert result.returncode == 0, result.stdout + result.stderr
