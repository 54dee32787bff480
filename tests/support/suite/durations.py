"""Records the wall and CPU time of each test file, including the processes that its tests start."""

import json
from collections import defaultdict
from collections.abc import Generator
from pathlib import Path

import pytest

from .cpu_time import start_cpu_clock
from .groups import part_of

RECORDED_MIN_S = 1.0
SHOWN = 10


def pytest_addoption(parser: pytest.Parser) -> None:
    text = "add each test file's wall and CPU seconds to this file, such as tests/durations.json"
    parser.addoption("--durations-file", type=Path, metavar="FILE", help=text)


def pytest_configure(config: pytest.Config) -> None:
    if path := config.getoption("--durations-file"):
        config.pluginmanager.register(Meter())
        if not hasattr(config, "workerinput"):
            config.pluginmanager.register(Recorder(path))


class Meter:
    """Adds the CPU time since the previous report to each report, where the test runs."""

    def __init__(self) -> None:
        self._cpu_s = start_cpu_clock()
        self._reported_s = 0.0

    def pytest_collection_finish(self) -> None:
        self._reported_s = self._cpu_s()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        before_s = self._reported_s
        self._reported_s = self._cpu_s()
        report.user_properties += [("part", part_of(item)), ("cpu_s", self._reported_s - before_s)]
        return report


class Recorder:
    """Adds up the reports of all workers."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._times: dict[str, dict[str, float]] = defaultdict(lambda: {"wall_s": 0, "cpu_s": 0})

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        properties = dict(report.user_properties)
        if "part" in properties:  # not in the report of a crashed worker
            times = self._times[str(properties["part"])]
            times["wall_s"] += report.duration
            times["cpu_s"] += float(str(properties["cpu_s"]))

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        earlier = json.loads(self._path.read_text()) if self._path.exists() else {}
        lines = [
            f" {json.dumps(part)}: {json.dumps({key: round(s, 1) for key, s in times.items()})}"
            for part, times in sorted({**earlier, **self._times}.items())
            if times["wall_s"] >= RECORDED_MIN_S
        ]
        self._path.parent.mkdir(parents=True, exist_ok=True)
        self._path.write_text("{\n" + ",\n".join(lines) + "\n}\n")

        terminalreporter.section(f"wall and CPU seconds (more in {self._path})")
        rows = [(times["wall_s"], times["cpu_s"], part) for part, times in self._times.items()]
        total = sum(row[0] for row in rows), sum(row[1] for row in rows), "all files"
        for wall_s, cpu_s, part in (total, *sorted(rows, reverse=True)[:SHOWN]):
            terminalreporter.line(f"{wall_s:7.1f} {cpu_s:7.1f}  {part}")
