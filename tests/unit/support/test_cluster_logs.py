"""The check of a healthy cluster's logs."""

import pytest

from tests.support.cluster_logs import complaints

START = "timestamp=2026-01-01T00:00:00Z level="
WITH_FIX = f'{START}warning event="no cluster DNS" fix="pybernetes up --full"'


@pytest.mark.parametrize(
    "line",
    [
        f'{START}error event="cannot listen" fix="use another port"',
        f'{START}warning event="heartbeat failed"',
        "Traceback (most recent call last):",
        "E0101 00:00:00.000000 1 ssl_transport_security.cc:1] Handshake failed",
        "proxy: killed by SIGKILL; restart in 0.1 s",
    ],
)
def test_errors_warnings_without_a_fix_and_foreign_lines_are_reported(line):
    assert list(complaints(f"{START}info event=starting\n{line}\n", starts=1)) == [line]


def test_a_warning_with_a_fix_is_allowed_once_for_each_start():
    log = f"{WITH_FIX}\n{WITH_FIX}\n"
    assert list(complaints(log, starts=2)) == []
    assert list(complaints(log, starts=1)) == [WITH_FIX]
