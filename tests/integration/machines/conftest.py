"""Released versions, installed from this repository's history."""

import os
import subprocess
import sys
import tomllib
from functools import cache, partial
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from packaging.specifiers import SpecifierSet

from tests.support.paths import ROOT
from tests.support.requirements import OLD_PYTHON, require

UV = (sys.executable, "-m", "uv", "-q")


def python_for(source: Path) -> Path:
    """Return Python 3.11 if a release supports it, so that an upgrade changes the interpreter."""
    project = tomllib.loads((source / "pyproject.toml").read_text())["project"]
    if "3.11" not in SpecifierSet(project["requires-python"]):
        return Path(sys.executable)
    require("python3.11")
    return OLD_PYTHON


@pytest.fixture(scope="module")
def install():
    """A function that installs a release once, and returns the directory of its programs."""
    require("git-history")

    @cache
    def programs(name):
        (directory := Path(public, name)).mkdir()
        source = directory / "source"
        venv = directory / "venv"
        run = partial(subprocess.run, cwd=directory, check=True)
        run(("git", "-C", ROOT, "archive", "--prefix=source/", "-o", f"{source}.tar", name))
        run(("tar", "-xf", "source.tar"))
        run((*UV, "venv", "--python", python_for(source), venv))
        run((*UV, "pip", "install", "--python", venv, "-c", source / "constraints.txt", source))
        return venv / "bin"

    with TemporaryDirectory() as public:
        os.chmod(public, 0o755)  # for rootless users
        yield programs
