"""Replays kubectl terminal transcripts against a real server."""

import difflib
import os
import re
import shlex
import subprocess
from dataclasses import field
from pathlib import Path

import yaml

from pybernetes.primitives.dataclass import dataclass
from tests.support.apiserver_process import ADMIN, COMMAND_S, ApiServerProcess

LOGGED = re.compile(r"^I\d{4} \d\d:.*\n", re.M)
"""kubectl's klog lines, printed for example when a watch ends while it is being opened."""
ANYTHING = "…"
"""The wildcard in transcripts, which also matches line breaks."""


@dataclass
class Session:
    """One user in one namespace and one directory."""

    server: ApiServerProcess
    directory: Path
    namespace: str
    user: str = ADMIN
    _environment: dict[str, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.directory.mkdir(parents=True, exist_ok=True)
        self._environment = self.server.environment(self.user)
        config = yaml.safe_load(Path(self._environment["KUBECONFIG"]).read_text())
        config["contexts"][0]["context"]["namespace"] = self.namespace
        path = self.directory / "kubeconfig"
        path.write_text(yaml.safe_dump(config))
        self._environment["KUBECONFIG"] = str(path)
        self._environment["TMPDIR"] = str(self.directory)  # `kubectl edit` leaves copies there

    def write(self, name: str, text: str) -> None:
        """Write a file into the session's working directory."""
        path = self.directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)

    def play(self, transcript: str) -> None:
        """Run each `$` command and compare its output with the lines below it.

        A command may begin with environment assignments. A failing one ends with `[exit 1]`. Stderr
        follows stdout. `…` matches any text, and column padding is ignored. All differences are
        reported.
        """
        diffs = []
        for command, expected in _exchanges(transcript):
            actual = self.run(command)
            if not _matches(expected, actual):
                lines = difflib.unified_diff(
                    expected.splitlines(), actual.splitlines(), "expected", "actual", lineterm=""
                )
                diffs.append("\n".join([f"$ {command}", *lines]))
        assert not diffs, "\n\n".join(diffs)

    def run(self, command: str) -> str:
        """Run one command line; return its stdout, stderr and exit marker."""
        words = shlex.split(command)
        environment = dict(self._environment)
        while "=" in words[0]:
            name, _, value = words.pop(0).partition("=")
            environment[name] = value
        result = subprocess.run(
            words,
            cwd=self.directory,
            env={**os.environ, **environment},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=COMMAND_S,
            check=False,
        )
        ending = f"\n[exit {result.returncode}]" if result.returncode else ""
        errors = LOGGED.sub("", result.stderr)
        parts = [part.rstrip("\n") for part in (result.stdout, errors) if part.strip()]
        return ("\n".join(parts) + ending).strip("\n")


def _exchanges(transcript: str) -> list[tuple[str, str]]:
    exchanges: list[tuple[str, str]] = []
    for part in re.split(r"^\$ ", transcript.strip("\n"), flags=re.M)[1:]:
        command, _, expected = part.partition("\n")
        exchanges.append((command, expected.strip("\n")))
    return exchanges


def _matches(expected: str, actual: str) -> bool:
    lines = [_unpadded(line) for line in expected.splitlines()]
    pattern = re.escape("\n".join(lines)).replace(re.escape(ANYTHING), ".*?")
    normalised = "\n".join(_unpadded(line) for line in actual.splitlines())
    return re.fullmatch(pattern, normalised, re.S) is not None


def _unpadded(line: str) -> str:
    """Remove table padding and differences between kubectl versions from a line.

    Newer versions print the namespace of a deleted object.
    """
    line = re.sub(r"(?<= deleted) from \S+ namespace", "", line)
    return re.sub(r"(?<=\S) {2,}", "  ", line.rstrip())
