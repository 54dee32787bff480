import os
import sys
from datetime import UTC, datetime

from pybernetes.cli.logs import show

START = "timestamp=2026-01-02T03:04:05.678901Z level="
LINES = [
    f"{START}info program=pybernetes-proxy component=run event=starting pid=7",
    f'{START}warning component=dns event="cannot serve DNS" why="a b"',
    "Traceback (most recent call last):",
]


def test_a_terminal_gets_short_lines_and_a_pipe_gets_logfmt(tmp_path, monkeypatch, capsys):
    (tmp_path / "proxy.log").write_text("".join(f"{each}\n" for each in LINES))
    show(tmp_path, "proxy", None, follow=False)
    assert capsys.readouterr().out.splitlines() == LINES
    ours, theirs = os.openpty()
    with open(ours) as screen, open(theirs, "w") as terminal, monkeypatch.context() as patch:
        patch.setattr(sys, "stdout", terminal)
        show(tmp_path, "", None, follow=False)
        shown = [screen.readline() for _ in LINES]
    when = f"{datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC).astimezone():%m-%d %H:%M:%S}"
    assert shown == [
        f"proxy  {when} run: starting pid=7\n",
        f'proxy  {when} WARNING dns: cannot serve DNS why="a b"\n',
        f"proxy  {LINES[2]}\n",
    ]
