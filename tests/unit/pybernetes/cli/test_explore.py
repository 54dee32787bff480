import io
import os
import shlex
from dataclasses import replace
from pathlib import Path
from xml.etree import ElementTree

import pytest

from pybernetes.cli.explore import Display, exit_code, replay_command
from pybernetes.cli.main import main
from pybernetes.testbed.core.report import Finding, Outcome, Progress, Report, Result

PASSED = Result("a", Outcome.PASSED)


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


def test_a_replay_keeps_all_but_the_choice_of_plans_and_the_junit_file() -> None:
    words = "explore --shard=1/2 s --junit a --env 'A=b c' --plan x --jobs 2 -- go --plan y -- -v"
    assert replay_command(shlex.split(words), "kill $(a) (#2)") == (
        "pybernetes explore s --env 'A=b c' --jobs 2 --plan 'kill $(a) (#2)' -- go --plan y -- -v"
    )


@pytest.mark.parametrize(
    ("results", "code"),
    [
        ((PASSED,), 0),
        ((PASSED, Result("b", Outcome.NOT_FIRED)), 0),
        ((PASSED, Result("b", Outcome.UNCONFIRMED)), 0),
        ((PASSED, Result("b", Outcome.UNCONFIRMED, is_suspect=True)), 3),
        ((PASSED, Result("b", Outcome.NOT_RUN)), 3),
        ((PASSED, Result("b", Outcome.ERROR)), 3),
        ((Result("b", Outcome.NOT_FIRED),), 3),
    ],
)
def test_only_a_complete_report_without_findings_exits_with_0(results, code) -> None:
    report = Report((), results, 0)
    assert exit_code(report) == code
    assert exit_code(replace(report, findings=(Finding("", ()),))) == 1
