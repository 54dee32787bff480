"""The examples of the testing pages and the README pass: each is a file of a pytest run."""

import re

import pytest

from tests.support.paths import ROOT

pytest_plugins = "pytester"

EXAMPLE = re.compile(r"```(?:python|yaml)\n(?:# (\S+)\n)?(.*?)```\n", re.DOTALL)

SETTINGS = """
[pytest]
asyncio_mode = auto
asyncio_default_fixture_loop_scope = function
filterwarnings = error
"""


@pytest.mark.timeout(600)
@pytest.mark.usefixtures("kubectl", "helm")
@pytest.mark.parametrize("pages", ["docs/testing.md README.md", "docs/operators.md"])
def test_every_example_passes(pytester: pytest.Pytester, pages: str) -> None:
    examples = EXAMPLE.findall("".join((ROOT / page).read_text() for page in pages.split()))
    # test_applications.py runs the first. The second needs the reader's own Dockerfile.
    examples = [each for each in examples if each[0] not in ("test_postgres.py", "test_shop.py")]
    (pytester.path / "pytest.ini").write_text(SETTINGS)
    for number, (name, text) in enumerate(examples):
        (pytester.path / (name or f"test_example_{number}.py")).write_text(text)
    run = pytester.runpytest_subprocess()
    run.assert_outcomes(passed=sum(text.count("def test_") for _, text in examples))
