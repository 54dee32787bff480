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
GENERATED_PATTERNS = r'''
import random

from pybernetes.cel.libraries.patterns import find_all
from pybernetes.formats import regexps

PIECES = r"""
a b é 0 . ^ $ ( ) (?: (?i) (?s) (?m) (?P<n> (?<m> (?<= (?= (?P<é> [ ] [^ - * + ? | {2} { } \d \W \s
\b \A \z \0 \01 \8 \n \x41 \x{e9} \p{Greek} \Q \E \. \] \\ [:alpha:] \e
""".split()
generator = random.Random(1)
for _ in range(20_000):
    pattern = "".join(generator.choices(PIECES, k=generator.randint(1, 5)))
    try:
        groups = regexps.compile(pattern).groups
    except regexps.RegexpError as error:
        print(ascii((pattern, error)))
    else:
        found = [find_all(text, pattern) for text in ("", "ab é0", "A\n.]b\1\b", "éa")]
        print(ascii((pattern, groups, found)))
'''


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


def test_google_re2_gives_the_results_of_pyre2(tmp_path: Path) -> None:
    env = environment_with("google-re2", tmp_path)
    source = run(sys.executable, "-c", "import re2; print(re2.__file__)", env=env)
    assert source == f"{tmp_path}/site/re2/__init__.py\n"
    run_tests(REGEXP_TESTS, env, tmp_path)
    command = (sys.executable, "-c", GENERATED_PATTERNS)
    assert run(*command, env=env).splitlines() == run(*command).splitlines()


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
