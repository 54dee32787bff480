"""The code that depends on private parts of the standard library, on each supported Python."""

import re
import sys
from pathlib import Path

import pytest

from tests.support.local_cluster import run
from tests.support.paths import ROOT
from tests.support.requirements import require

TIMEOUT_S = 500
SUPPORTED = re.findall(r"Python :: (3\.\d+)", (ROOT / "pyproject.toml").read_text())
OTHERS = [each for each in SUPPORTED if not sys.version.startswith(f"{each}.")]
TEST_TOOLS = ("hypothesis", "pytest-asyncio", "pytest-timeout", "pytest-xdist")
TESTS = ROOT / "tests/unit/pybernetes/transport/test_client_certificates.py"


@pytest.mark.needs("micromamba", "package-index")
@pytest.mark.timeout(TIMEOUT_S)
@pytest.mark.parametrize("version", OTHERS)
def test_the_hook_of_ssl_works(version: str, tmp_path: Path) -> None:
    if version == "3.15":
        require("glibc-2.39")  # for orjson's wheel
    python = tmp_path / "python/bin/python"
    create = ("micromamba", "create", "--yes", "--channel=conda-forge", "--no-pyc")
    run(*create, f"--prefix={tmp_path}/python", f"python={version}", timeout_s=TIMEOUT_S)
    install = (sys.executable, "-m", "uv", "pip", "install", f"--python={python}")
    run(*install, f"--constraint={ROOT}/constraints.txt", "--editable", ROOT, *TEST_TOOLS)
    options = ("-q", "-p", "no:cacheprovider", f"--basetemp={tmp_path}/tests")
    assert " passed" in run(python, "-m", "pytest", *options, TESTS)
