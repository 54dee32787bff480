"""docs/operator-tutorial.md, from top to bottom: its commands, files, fixes and findings."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.document_steps import Step, steps
from tests.support.local_cluster import PYBERNETES
from tests.support.paths import ROOT

BLOCK = re.compile(r"(?:<!-- runs: operator -->\n)?```(\w+)\n(.*?)```\n", re.DOTALL)
TIMEOUT_S = 1800
"""Far more than a loaded machine needs. It also replaces the explorer's time limit."""
FLAGS = (f"--time-limit={TIMEOUT_S}", "--references=2", "--quiet-time=0.2", "--jobs=2")
FAULTS = "--faults=kill,fail,downtime"
"""The kinds of fault that show the page's bugs."""
FAILED = re.compile(r"^\d+\. (.*?): |^  The same happens with:\n((?:    .*\n)+)", re.MULTILINE)


def run(step: Step, directory: Path, before: str) -> str:
    """Return the output of a command; the page shows its last line.

    An exploration runs only the plans that have failed in the output before, if there are any.
    """
    environment = os.environ | {
        "PATH": f"{PYBERNETES.parent}{os.pathsep}{os.environ['PATH']}",
        "PYTEST_ADDOPTS": f"--basetemp={directory.parent / 'pytest'} -p pybernetes",
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",  # a reader has none of our other plugins
        "no_proxy": "*",
    }
    command = step.command.split()
    if "explore" in command:
        plans = [line for each in FAILED.findall(before) for line in "".join(each).splitlines()]
        command[2:2] = (*FLAGS, FAULTS, *(f"--plan={each.strip()}" for each in plans))
    done = subprocess.run(
        command, cwd=directory, env=environment, stdout=subprocess.PIPE, text=True
    )
    print(done.stdout)
    step.check(done.stdout.splitlines()[-1:])
    assert done.returncode == (1 if re.match(r"\d+ (failed|findings)", step.wanted[0]) else 0)
    return done.stdout


def patch(file: Path, diff: str) -> None:
    lines = diff.splitlines(keepends=True)
    old, new = ("".join(line[1:] for line in lines if line[0] != other) for other in "+-")
    assert file.read_text().count(old) == 1
    file.write_text(file.read_text().replace(old, new))


@pytest.mark.timeout(TIMEOUT_S)
def test_the_tutorial_finds_and_fixes_three_bugs(tmp_path: Path) -> None:
    directory = shutil.copytree(ROOT / "examples" / "operator", tmp_path / "operator")
    output = ""
    for block in BLOCK.finditer((ROOT / "docs" / "operator-tutorial.md").read_text()):
        language, text = block.groups()
        for step in steps(block[0], "operator"):
            output += run(step, directory, output)
        if language == "python":
            (directory / text.split()[1]).write_text(text)
        elif language == "diff":
            patch(directory / "controller.py", text)
        elif language == "text":  # several plans show each bug, but with one difference
            assert text.splitlines()[-1] in output.splitlines()
    failed = re.findall(r"(\d+) failed\.$", output, re.MULTILINE)
    assert output.endswith(f"Plans: {failed[0]} passed.\n")
