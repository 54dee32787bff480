"""The examples of docs/testing.md and the README pass: each is a file of one pytest run."""

import re

import pytest

from tests.support.paths import ROOT

pytest_plugins = "pytester"

TEXT = (ROOT / "docs" / "testing.md").read_text() + (ROOT / "README.md").read_text()
EXAMPLES = re.findall(r"```(?:python|yaml)\n(?:# (\S+)\n)?(.*?)```\n", TEXT, re.DOTALL)

SETTINGS = """
[pytest]
asyncio_mode = auto
asyncio_default_fixture_loop_scope = function
filterwarnings = error
"""


@pytest.mark.timeout(600)
@pytest.mark.usefixtures("kubectl", "helm")
def test_every_example_passes(pytester: pytest.Pytester) -> None:
    (pytester.path / "pytest.ini").write_text(SETTINGS)
    for number, (name, text) in enumerate(EXAMPLES):
        (pytester.path / (name or f"test_example_{number}.py")).write_text(text)
    run = pytester.runpytest_subprocess()
    run.assert_outcomes(passed=sum(text.count("def test_") for _, text in EXAMPLES))
