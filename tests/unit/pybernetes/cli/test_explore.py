import io
import os
from pathlib import Path
from xml.etree import ElementTree

import pytest

from pybernetes.cli.explore import Display
from pybernetes.cli.main import main
from pybernetes.testbed.core.report import Progress


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["missing", "--", "true"], "missing: No such file or directory"),
        (["1.yaml", "--", "true"], "1.yaml: Not a directory"),
        ([".", "--", "true"], "1.yaml: line 1: not an object: apiVersion and kind must be set"),
        ([".", "true"], "usage: pybernetes explore [OPTIONS] SCENARIO_DIR -- COMMAND..."),
        ([".", "a", "--", "b"], "usage: pybernetes explore [OPTIONS] SCENARIO_DIR -- COMMAND..."),
    ],
)
def test_a_usage_error_exits_with_2_and_is_in_the_junit_file(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    words: list[str],
    message: str,
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("1.yaml").write_text("replicas: 3")
    assert main(["explore", "--junit=out/report.xml", *words]) == 2
    assert capsys.readouterr() == ("", f"pybernetes: {message}\n")
    assert ElementTree.parse("out/report.xml").findtext(".//error") == message


def test_an_unwritable_junit_file_is_reported_first(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["explore", f"--junit={tmp_path}", "missing", "--", "true"]) == 2
    assert capsys.readouterr().err == f"pybernetes: {tmp_path}: Is a directory\n"


def test_a_log_gets_a_line_for_each_tenth_and_each_finding() -> None:
    log = io.StringIO()
    with Display(log) as display:
        for state in (0, 0, 0), (0, 0, 0), (0, 50, 0), (1, 50, 0), (2, 50, 1), (5, 50, 1, 3):
            display.show(Progress(*state))
    assert log.getvalue().splitlines() == [
        "Running the scenario without faults",
        "0/50 plans, findings: 0",
        "2/50 plans, findings: 1",
        "5/50 plans, findings: 1, waiting for a retry: 3",
    ]


def test_a_terminal_gets_a_bar_that_is_erased_at_the_end(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TERM", "xterm")
    expected = b"\r\x1b[K[#####...............] 1/4 plans, findings: 0\r\x1b[K"
    ours, theirs = os.openpty()
    with open(ours, "rb") as screen, open(theirs, "w") as terminal:
        with Display(terminal) as display:
            display.show(Progress(1, 4, 0))
        assert screen.read(len(expected)) == expected
