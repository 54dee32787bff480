"""Runs etcdctl against a store and normalises its output for comparison with another store."""

import json
import os
import queue
import re
import signal
import subprocess
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

COMMAND_S = 60.0
LINE_S = 15.0
ORDER = ("first", "second", "third", "fourth", "fifth")
"""Placeholder names for members, in the order of their random IDs as etcdctl lists them."""

STDIN_SHOWN = 200
"""The number of stdin characters shown in a transcript."""

ENVIRONMENT = {**os.environ, "ETCDCTL_API": "3"}
VOLATILE = {
    r'\{"level":"info".*\n': "",
    r" +": " ",
    r"-{3,}": "---",
    r'("took":)"[^"]*"': r'\1"T"',
    r'("(?:raft_?term|raftTerm|raftIndex|raftAppliedIndex|dbSize|dbSizeInUse)": ?)\d+': r"\1N",
    r'("version": ?)"[^"]*"': r'\1"V"',
    r'("(?:RaftTerm|RaftIndex|DBSize\w*)" : )\d+': r"\1N",
    r"(took = |took \(avg\) |Time taken: )\S+": r"\1T",
    r"(remaining\()\d+": r"\1N",
    r'("leader":)<\w+>': r"\1<one>",
    r'("ttl": ?)\d+': r"\1N",
    r'("TTL" : )\d+': r"\1N",
    r'("hash": ?)\d+': r"\1H",
    r".*\"error\":(\".*\")\}": r"\1",
}
"""Replacements for output that varies between runs of the same store."""


class Background:
    """An etcdctl running in the background, whose output becomes part of the transcript."""

    def __init__(self, transcript: Transcript, process: subprocess.Popen[str]) -> None:
        self._transcript = transcript
        self._process = process
        self._lines: queue.SimpleQueue[str] = queue.SimpleQueue()
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def lines(self, count: int) -> list[str]:
        """Wait for `count` more lines and record them."""
        received = [self._lines.get(timeout=LINE_S) for _ in range(count)]
        self._transcript.note("".join(received))
        return received

    def line(self) -> str:
        """Wait for a line without recording it."""
        return self._lines.get(timeout=LINE_S).rstrip("\n")

    def write_stdin(self, text: str) -> None:
        """Write to the process's stdin."""
        assert self._process.stdin is not None
        self._process.stdin.write(text)
        self._process.stdin.flush()

    def end(self) -> None:
        """Stop the process with SIGTERM and record its remaining output."""
        self._end(signal.SIGTERM)

    def kill(self) -> None:
        """Stop the process with SIGKILL and record its remaining output."""
        self._end(signal.SIGKILL)

    def _end(self, number: int) -> None:
        self._process.send_signal(number)
        self._process.wait(COMMAND_S)
        self._reader.join(COMMAND_S)
        if not self._lines.empty():
            self.lines(self._lines.qsize())
        for pipe in (self._process.stdin, self._process.stdout):
            if pipe is not None:
                pipe.close()

    def _read(self) -> None:
        assert self._process.stdout is not None
        for line in self._process.stdout:
            self._lines.put(line)


class Transcript:
    """The commands and output of one store, with instance-specific values replaced."""

    def __init__(self, endpoints: Sequence[str], directory: Path) -> None:
        self._endpoints = list(endpoints)
        self.directory = directory
        self._names: dict[str, str] = {}
        self._parts: list[str] = []
        self._leases = 0
        self._name_members()

    def _name_members(self) -> None:
        member_list = json.loads(self._run("member", "list", "-w", "json").stdout)
        self.name_id(member_list["header"]["cluster_id"], "cluster")
        for order, member in zip(ORDER, member_list["members"], strict=False):
            self.name_id(member["ID"], order)
            self._names[member["name"]] = f"<{order}'s name>"
            for kind in ("clientURLs", "peerURLs"):
                for url in member[kind]:
                    self._names[url] = f"<{kind} of the {order}>"
        urls = {url.partition("://")[2]: name for url, name in self._names.items() if "://" in url}
        self._names |= urls
        self._endpoints.sort(key=urls.__getitem__)
        self._names[str(self.directory)] = "<directory>"

    def name_id(self, number: int, name: str) -> None:
        """Replace an ID with a placeholder from now on, in every format that etcdctl prints."""
        hexadecimal = f"<{name} in hex>"
        self._names |= {f"{number:x}": hexadecimal, f"{number:016x}": hexadecimal}
        self._names[str(number)] = f"<{name}>"

    def name_key(self, key: str, name: str) -> None:
        """Replace a key with a placeholder from now on."""
        self._names[key] = f"<{name}>"

    def run(self, *arguments: str, stdin: str | None = None) -> str:
        """Run etcdctl and record its output and exit code; return its stdout."""
        result = self._run(*arguments, stdin=stdin)
        lease = re.match(r"lease (\w+) granted", result.stdout)
        if lease and lease[1] not in self._names:
            self._leases += 1
            self.name_id(int(lease[1], 16), f"lease {self._leases}")
        typed = f" <<< {stdin[:STDIN_SHOWN]!r}" if stdin else ""
        code = f"exit {result.returncode}\n" if result.returncode else ""
        self.note(f"\n$ {' '.join(arguments)}{typed}\n{result.stdout}{result.stderr}{code}")
        return result.stdout

    def run_json(self, *arguments: str) -> Any:
        """Return etcdctl's parsed JSON output without recording it."""
        result = self._run(*arguments, "-w", "json")
        assert result.returncode == 0, result.stderr
        return json.loads(result.stdout)

    def run_unrecorded(self, *arguments: str) -> str:
        """Return etcdctl's stdout without recording it; empty on failure."""
        return self._run(*arguments).stdout

    @contextmanager
    def background(self, *arguments: str) -> Iterator[Background]:
        """Run etcdctl in the background for the duration of the context."""
        self.note(f"\n$ {' '.join(arguments)} &\n")
        running = Background(
            self,
            subprocess.Popen(
                self._command(arguments),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                env=ENVIRONMENT,
            ),
        )
        try:
            yield running
        finally:
            running.end()

    def note(self, text: str) -> None:
        """Normalise text and append it to the transcript."""
        for name in sorted(self._names, key=len, reverse=True):
            text = text.replace(name, self._names[name])
        for pattern, replacement in VOLATILE.items():
            text = re.sub(pattern, replacement, text)
        self._parts.append(text)

    def text(self) -> str:
        """Return the whole transcript."""
        return "".join(self._parts)

    @property
    def all_endpoints(self) -> str:
        """The --endpoints flag for all members; by default only the last one is used."""
        return f"--endpoints={','.join(self._endpoints)}"

    def _command(self, arguments: Sequence[str]) -> tuple[str, ...]:
        if any(each.startswith("--endpoints=") for each in arguments):
            return ("etcdctl", *arguments)
        return ("etcdctl", f"--endpoints={self._endpoints[-1]}", *arguments)

    def _run(self, *arguments: str, stdin: str | None = None) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            self._command(arguments),
            input=stdin,
            capture_output=True,
            text=True,
            env=ENVIRONMENT,
            timeout=COMMAND_S,
            check=False,
        )
