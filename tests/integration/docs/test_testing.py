"""The examples of the testing pages and the README pass: each is a file of a pytest run."""

import re

import pytest

from tests.support.image_layers import busybox
from tests.support.paths import ROOT

pytest_plugins = "pytester"

EXAMPLE = re.compile(r"```(?:python|yaml)\n(?:# (\S+)\n)?(.*?)```\n", re.DOTALL)

DOCKERFILE = 'FROM scratch\nADD busybox.tar /\nCMD ["/bin/busybox", "sleep", "900"]\n'
SETTINGS = """
[pytest]
asyncio_mode = auto
asyncio_default_fixture_loop_scope = function
filterwarnings = error
"""


@pytest.mark.timeout(600)
@pytest.mark.needs("busybox")
@pytest.mark.usefixtures("kubectl", "helm")
@pytest.mark.parametrize("pages", ["docs/testing.md README.md", "docs/operators.md"])
def test_every_example_passes(pytester: pytest.Pytester, pages: str) -> None:
    examples = EXAMPLE.findall("".join((ROOT / page).read_text() for page in pages.split()))
    examples = [each for each in examples if each[0] != "test_postgres.py"]  # test_applications.py
    (pytester.path / "busybox.tar").write_bytes(busybox())
    (pytester.path / "Dockerfile").write_text(DOCKERFILE)
    (pytester.path / ".dockerignore").write_text("*\n!busybox.tar\n")
    (pytester.path / "pytest.ini").write_text(SETTINGS)
    for number, (name, text) in enumerate(examples):
        (pytester.path / (name or f"test_example_{number}.py")).write_text(text)
    run = pytester.runpytest_subprocess()
    run.assert_outcomes(passed=sum(text.count("def test_") for _, text in examples))
