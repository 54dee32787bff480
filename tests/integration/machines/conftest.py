"""Released versions, installed from this repository's history."""

import os
import subprocess
import sys
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.support.paths import ROOT
from tests.support.requirements import OLD_PYTHON, require

UV = (sys.executable, "-m", "uv", "-q")


@pytest.fixture(scope="module")
def install():
    """A function that installs a release once, and returns the directory of its programs.

    The releases get the oldest Python that they supported, so an upgrade changes the interpreter.
    """
    require("python3.11")

    @cache
    def programs(name):
        (directory := Path(public, name)).mkdir()
        source = directory / "source"
        venv = directory / "venv"
        for command in (
            ("git", "-C", ROOT, "archive", "--prefix=source/", "-o", f"{source}.tar", name),
            ("tar", "-xf", "source.tar"),
            (*UV, "venv", "--python", OLD_PYTHON, venv),
            (*UV, "pip", "install", "--python", venv, "-c", source / "constraints.txt", source),
        ):
            subprocess.run(command, cwd=directory, check=True)
        return venv / "bin"

    with TemporaryDirectory() as public:
        os.chmod(public, 0o755)  # for rootless users
        yield programs
