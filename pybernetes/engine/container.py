"""Reads and writes a container's state, all of which is in its directory.

- `spec.json`: what to run
- `state.json` and `exit.json`: the shim's records (JSON objects) of its start and exit
- `log` and `scratch/`: its output, and the files that it writes
"""

import json
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from pybernetes.component.clock import SystemClock
from pybernetes.linux.files import replace_file
from pybernetes.linux.machine import boot_id
from pybernetes.linux.pids import start_time
from pybernetes.primitives.dataclass import dataclass

from .spec import EXIT_FILE, LOG_FILE, SPEC_FILE, STATE_FILE, Exited, Spec, Started

START_ERROR_CODE = 128


@dataclass(frozen=True, slots=True)
class Container:
    """A container, which runs once."""

    path: Path

    @property
    def log(self) -> Path:
        """The path of the current log file."""
        return self.path / LOG_FILE

    def spec(self) -> Spec:
        """Return the spec; an empty one if the container is being removed."""
        return Spec.parse(read_record(self.path / SPEC_FILE) or {})

    def write_spec(self, spec: Spec) -> None:
        """Write the spec. Once the container has started, only the labels may change."""
        write_record(self.path / SPEC_FILE, spec.format())

    def started(self) -> Started | None:
        """Return the record of the start; None if the container never started."""
        path = self.path / STATE_FILE
        record = read_record(path)
        if record is None:
            return None
        if not record:  # a power loss has damaged the file, but its existence proves the start
            return Started(datetime.fromtimestamp(path.stat().st_mtime, UTC).isoformat())
        return Started(**record)

    def exited(self) -> Exited | None:
        """Return the record of the exit; None before it, or if the shim was killed."""
        record = read_record(self.path / EXIT_FILE)
        return Exited(**record) if record else None

    def running(self) -> Started | None:
        """Return the record of the start if the shim, and therefore the container, is alive."""
        state = self.started()
        return state if state and self.is_alive(state) else None

    def is_alive(self, state: Started) -> bool:
        """Return whether the container with this record of its start is still running."""
        if (self.path / EXIT_FILE).exists():
            return False
        is_same_boot = state.boot in ("", boot_id())  # early releases recorded no boot ID
        # The start time tells the shim from a later process with its PID.
        return is_same_boot and start_time(state.shim) == state.shim_started

    def record_start_error(self, message: str) -> None:
        """Record the container as exited, because its program could not be started."""
        now = SystemClock().now().isoformat()
        exited = Exited(START_ERROR_CODE, now, start_error=message)
        write_record(self.path / EXIT_FILE, exited._asdict())
        write_record(self.path / STATE_FILE, Started(now)._asdict())


def read_record(path: Path) -> dict[str, Any] | None:
    """Return a record; None if there is none, and an empty one if a power loss has damaged it."""
    try:
        content: dict[str, Any] = json.loads(path.read_bytes())
    except FileNotFoundError:
        return None
    except ValueError:
        return {}
    return content


def write_record(path: Path, content: Mapping[str, Any]) -> None:
    """Replace a record, without flushing it."""
    replace_file(path, json.dumps(content).encode(), 0o666, fsync=False)
