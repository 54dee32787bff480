"""Runs the commands of a case's user. `pybernetes` is a fork of this preloaded process."""

import ctypes
import json
import os
import re
import select
import sys
import time
from base64 import b64decode
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from pybernetes.__main__ import main as run_pybernetes
from pybernetes.cluster import forks
from pybernetes.engine import seccomp, seccomp_default
from pybernetes.linux import namespaces, seccomp_bpf
from pybernetes.linux.pids import pidfd_open
from tests.support.forked import PR_SET_DUMPABLE, PYBERNETES
from tests.support.rootless_user import NOBODY

from .cases import Mode

COMMAND_TIMEOUT_S = 120.0
INTERRUPTED_IMPORT = re.compile(r"Traceback .*\n  File .* in <module>\n(?: .*\n)*KeyboardInterrupt")
"""What any Python program prints for a SIGINT that comes while it starts."""


class Command:
    """A running command, which leads a process group."""

    def __init__(self, words: Sequence[str], pid: int, output: Path) -> None:
        self.words = words
        self.pid = pid
        self.exit_code: int | None = None
        self._output = output
        self._exit_descriptor = pidfd_open(pid)

    def has_ended(self, within_s: float = 0) -> bool:
        readable, _, _ = select.select([self._exit_descriptor], [], [], within_s)
        return bool(readable)

    def wait(self) -> int:
        """Return the exit code. Raises AssertionError."""
        if self.exit_code is None:
            assert self.has_ended(COMMAND_TIMEOUT_S), f"{self} hangs:\n{self.output}"
            self.exit_code = forks.wait(self.pid)
        return self.exit_code

    @property
    def output(self) -> str:
        return self._output.read_text(errors="replace")

    def __str__(self) -> str:
        return f"`{' '.join(self.words)}`"


class Shell:
    """The user of a mode, with an empty home in `directory`. It tells the case's story."""

    def __init__(self, directory: Path, mode: Mode) -> None:
        self.directory = directory
        self.home = directory / "home"
        self.temporary = directory / "tmp"
        self.data_dir = self.home / ".pybernetes"
        self.story: list[str] = []
        self._mode = mode
        self._uid = 0 if mode is Mode.ROOT else NOBODY
        self._started_s = time.monotonic()
        for path in (self.home, self.temporary):
            self.make_directory(path)

    def make_directory(self, path: Path) -> None:
        """Create a directory of the user."""
        path.mkdir()
        os.chown(path, self._uid, self._uid)

    def tell(self, text: str) -> None:
        """Add a line to the story."""
        self.story.append(f"{time.monotonic() - self._started_s:6.2f} s  {text}")

    def start(self, *words: str) -> Command:
        output = self.directory / f"command-{len(self.story)}.log"
        output.touch()
        pid = forks.fork(partial(self._execute, words, output))
        command = Command(words, pid, output)
        self.tell(f"{command}, pid {pid}")
        return command

    def finish(self, command: Command) -> int:
        """Wait for a command, and return its exit code. Raises AssertionError if it crashes."""
        exit_code = command.wait()
        last_line = command.output.strip().rpartition("\n")[2]
        self.tell(f"pid {command.pid}: {forks.describe_exit(exit_code)}: {last_line[:200]}")
        output = INTERRUPTED_IMPORT.sub("", command.output)
        has_traceback = "Traceback (most" in output and last_line != "KeyboardInterrupt"
        has_crashed = command.words[0] == "pybernetes" and has_traceback
        assert not has_crashed, f"{command} crashes:\n{command.output}"
        return exit_code

    def run(self, *words: str) -> None:
        """Run a command that must succeed."""
        command = self.start(*words)
        assert self.finish(command) == 0, f"{command} fails:\n{command.output}"

    def _execute(self, words: Sequence[str], output: Path) -> int:
        os.setsid()
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        log = os.open(output, os.O_WRONLY | os.O_APPEND)
        os.dup2(log, 1)
        os.dup2(log, 2)
        os.closerange(3, log + 64)
        os.chdir(self.home)
        search_path = f"{PYBERNETES.parent}:{os.environ['PATH']}"
        os.environ.clear()
        os.environ.update(HOME=str(self.home), TMPDIR=str(self.temporary), PATH=search_path)
        self._become_user()
        if words[0] != "pybernetes":
            os.execvp(words[0], list(words))
        sys.argv = [str(PYBERNETES), *words[1:]]
        return run_pybernetes()

    def _become_user(self) -> None:
        if self._mode is Mode.TRACED:
            _forbid_user_namespaces()
        if self._uid:
            os.setgroups([])
            os.setgid(self._uid)
            os.setuid(self._uid)
            ctypes.CDLL(None).prctl(PR_SET_DUMPABLE, 1, 0, 0, 0)  # as exec does


def _forbid_user_namespaces() -> None:
    rule = seccomp_default.deny_if("unshare", mask=namespaces.USER, bits=namespaces.USER)
    profile = json.dumps({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule]})
    seccomp_bpf.load(b64decode(seccomp.compiled(profile, frozenset()).program))
