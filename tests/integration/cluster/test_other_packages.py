"""Beside the packages on PyPI that install a module of one of our dependencies."""

import json
import os
import sys
from pathlib import Path

import pytest

from tests.support.local_cluster import attempt, run
from tests.support.paths import ROOT

TIMEOUT_S = 400
pytestmark = [pytest.mark.needs("package-index"), pytest.mark.timeout(TIMEOUT_S)]

PYBERNETES = (sys.executable, "-m", "pybernetes")
PASSWORD_TESTS = "unit/services/proxy/core/gateway/test_passwords.py"
REGEXP_TESTS = (
    "unit/pybernetes/formats/test_regexps.py",
    "unit/pybernetes/formats/test_coredns.py",
    "unit/services/proxy/core/gateway/test_routing.py",
)
BOTH_MODULES = """
from pybernetes.formats import regexps
ours = regexps.compile("a+").search("baa")[0]
import re2
print(ours, re2.compile("b+").search("baa")[0], re2.__file__)
"""


def environment_with(requirement: str, directory: Path) -> dict[str, str]:
    """Return an environment in which this package hides ours of the same module."""
    target = f"--target={directory}/site"
    uv = (sys.executable, "-m", "uv", "pip", "install", f"--python={sys.executable}")
    run(*uv, "--no-deps", target, requirement, timeout_s=TIMEOUT_S)
    variables = {"PYTHONPATH": f"{directory}/site", "PYBERNETES_DATA_DIR": f"{directory}/data"}
    return os.environ | variables


def run_tests(paths: tuple[str, ...], env: dict[str, str], directory: Path) -> None:
    options = ("-q", "-p", "no:cacheprovider", f"--basetemp={directory}/inner")
    tests = (f"{ROOT}/tests/{each}" for each in paths)
    run(sys.executable, "-m", "pytest", *options, *tests, env=env, timeout_s=TIMEOUT_S)


def test_google_re2_and_our_patterns_work_in_one_process(tmp_path: Path) -> None:
    env = environment_with("google-re2", tmp_path)
    for first_import in ("", "import re2"):
        output = run(sys.executable, "-c", first_import + BOTH_MODULES, env=env)
        assert output == f"aa b {tmp_path}/site/re2/__init__.py\n"
    run_tests(REGEXP_TESTS, env, tmp_path)


def test_libpass_checks_passwords_as_passlib_does(tmp_path: Path) -> None:
    env = environment_with("libpass==1.9.3", tmp_path)  # later ones only depend on passlib
    run_tests((PASSWORD_TESTS,), env, tmp_path)


@pytest.mark.parametrize(
    ("other", "needed"),
    [("jwt", "PyJWT"), pytest.param("py-bcrypt", "bcrypt", marks=pytest.mark.needs("gcc"))],
)
def test_up_and_doctor_name_a_package_that_breaks_ours(
    other: str, needed: str, tmp_path: Path
) -> None:
    env = environment_with(other, tmp_path)
    cause = f"the package {other} has overwritten {needed}"
    doctor = attempt(*PYBERNETES, "doctor", "--json", env=env)
    (check,) = json.loads(doctor.stdout)["checks"]
    assert (doctor.returncode, check["message"].partition(",")[0]) == (1, cause)
    try:
        up = attempt(*PYBERNETES, "up", "--runtime=fake", "--nodes=1", env=env)
    finally:
        run(*PYBERNETES, "down", "--purge", env=env)
    assert up.returncode == 0, up.stderr
    assert f"Warning: {cause}" in up.stderr
