"""The soak test tells internal errors from the log lines of ordinary failures."""

from pathlib import Path

import pytest

from tests.support.soak import logs

START = "timestamp=2026-01-01T00:00:00Z level="


@pytest.mark.parametrize(
    ("log", "line", "is_bug"),
    [
        ("node-1.log", f'{START}error event="sync failed"', True),
        ("node-1.log.1", "Fatal Python error: Aborted", True),
        ("node-1.log", "Task exception was never retrieved", True),
        ("node-1.log", f'{START}warning event="heartbeat failed" message="level=error "', False),
        ("controller.log", f'{START}warning event="sync failed" reason=InternalError', True),
        ("controller.log", f'{START}warning event="sync failed" reason=Forbidden', False),
        ("proxy.log", f'{START}error event="cannot listen, will retry"', False),
        ("proxy.log", f'{START}error event="connection failed" exception="Traceback (most', True),
    ],
)
def test_internal_errors_are_reported(tmp_path: Path, log: str, line: str, is_bug: bool) -> None:
    (tmp_path / log).write_text(f"{START}info event=started\n{line}\n{line}\n")
    expected = [f"{log} has 2 internal errors; the first:\n{line}"] if is_bug else []
    assert logs.problems(tmp_path) == expected
