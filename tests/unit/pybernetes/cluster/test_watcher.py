"""The watcher of a process, which cleans up only if that process exits without doing so."""

import os
import subprocess
import sys
from pathlib import Path

OWNER = """
import os, sys
from pybernetes.cluster.watcher import Watcher
from pybernetes.linux import temporary

watcher = Watcher()
temporary.create(prefix="pybernetes-")
"""
FORK_AND_DIE = """
if os.fork() == 0:
    os.close(2)
    sys.stdin.read()
os._exit(1)
"""


def run_owner(ending: str, temporary: Path) -> list[str]:
    """Return the entries of $TMPDIR once the watcher, which shares standard error, has ended."""
    with subprocess.Popen(
        (sys.executable, "-c", OWNER + ending),
        env={**os.environ, "TMPDIR": str(temporary)},
        stdin=subprocess.PIPE,
        stderr=subprocess.PIPE,
    ) as owner:
        assert owner.stderr is not None
        assert owner.stderr.read() == b""
        return os.listdir(temporary)


def test_only_a_dead_owners_directories_are_removed_although_its_fork_lives(tmp_path: Path) -> None:
    (tmp_path / "pybernetes-other").mkdir()
    assert run_owner(FORK_AND_DIE, tmp_path) == ["pybernetes-other"]


def test_a_closed_watcher_removes_nothing(tmp_path: Path) -> None:
    assert len(run_owner("watcher.close()", tmp_path)) == 1
