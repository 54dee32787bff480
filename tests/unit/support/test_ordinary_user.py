"""The user as whom CI runs the quick tests."""

import stat
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.ordinary_user import closed_parent
from tests.support.paths import ROOT

READ_AS_USER = """
import os, pathlib, sys
from tests.support.ordinary_user import NOBODY, leave_host, make_reachable

checkout, copy, python = map(pathlib.Path, sys.argv[1:])
os.umask(0o022)
leave_host()
make_reachable({checkout: copy, python: python})
os.setuid(NOBODY)
print(os.listdir(checkout), os.listdir(python), sorted(os.listdir(checkout.parent)))
"""


def test_the_topmost_closed_directory_is_found(tmp_path: Path) -> None:
    tmp_path.chmod(0o700)
    closed = closed_parent(tmp_path / "missing" / "program")
    assert closed in (tmp_path, *tmp_path.parents)
    assert closed_parent(closed) is None


@pytest.mark.needs("namespaces")
def test_the_user_reaches_only_its_directories_in_a_closed_home(tmp_path: Path) -> None:
    home = tmp_path / "home"
    checkout = home / "checkout"
    python = home / "python"
    copy = tmp_path / "copy"
    for directory in (checkout / "original", python / "bin", home / "secret", copy / "copied"):
        directory.mkdir(parents=True)
        directory.parent.chmod(0o755)
    home.chmod(0o700)

    command = (sys.executable, "-c", READ_AS_USER, checkout, copy, python)
    output = subprocess.check_output(command, cwd=ROOT, text=True)

    assert output == "['copied'] ['bin'] ['checkout', 'python']\n"
    assert stat.S_IMODE(home.stat().st_mode) == 0o700
    assert [path.name for path in checkout.iterdir()] == ["original"]
