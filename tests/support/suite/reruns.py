"""`--rerun-alone`, for CI: a few failed tests run once more, each on an otherwise idle machine.

A test that then passes is printed as flaky, and does not fail the run. Nothing is rerun after a
crash, a traceback, or a failure of a test with the marker `invariant`.
"""

import re
import subprocess
import sys
from collections.abc import Generator

import pytest

RERUNS_MAX = 3
CRASH = re.compile(
    r"Traceback \(most recent call last\)|Fatal Python error| crashed (while running|\(pid)"
)


def pytest_addoption(parser: pytest.Parser) -> None:
    text = f"run up to {RERUNS_MAX} failed tests once more, alone, and report those that are flaky"
    parser.addoption("--rerun-alone", action="store_true", help=text)


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("--rerun-alone") and not hasattr(config, "workerinput"):
        config.pluginmanager.register(Reruns())


def objection(failures: list[pytest.TestReport]) -> str | None:
    """Return why the failed tests may not be rerun, or None if they may."""
    for report in failures:
        if CRASH.search("\n".join([report.longreprtext, *(text for _, text in report.sections)])):
            return f"{report.nodeid} shows a crash or a traceback"
        if "invariant" in report.keywords and report.when != "setup":
            return f"{report.nodeid} checks stored data or an invariant"
    if len({report.nodeid for report in failures}) > RERUNS_MAX:
        return f"more than {RERUNS_MAX} tests failed"
    return None


class Reruns:
    """Collects the failures of all workers, and reruns them after the workers have exited."""

    def __init__(self) -> None:
        self._failures: list[pytest.TestReport] = []

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            self._failures.append(report)

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> Generator[None]:
        yield
        if session.exitstatus != pytest.ExitCode.TESTS_FAILED:
            return
        terminal = session.config.get_terminal_writer()
        if session.testsfailed != len(self._failures):
            terminal.line("Not rerun: a failure belongs to no test", red=True)
        elif reason := objection(self._failures):
            terminal.line(f"Not rerun: {reason}", red=True)
        elif all(self._passes(session.config, test) for test in self._tests()):
            session.exitstatus = pytest.ExitCode.OK

    def _tests(self) -> list[str]:
        return sorted({report.nodeid for report in self._failures})

    def _passes(self, config: pytest.Config, test: str) -> bool:
        terminal = config.get_terminal_writer()
        terminal.sep("=", f"rerunning {test}")
        terminal.flush()
        command = [sys.executable, "-m", "pytest", "-q", test]
        if subprocess.run(command, cwd=config.rootpath, check=False).returncode != 0:
            return False
        terminal.sep("!", f"FLAKY: {test} passed alone; its first failure follows", red=True)
        for report in self._failures:
            if report.nodeid == test:
                terminal.line(report.longreprtext)
        return True
