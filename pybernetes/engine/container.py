"""A container's directory: spec.json, state.json, exit.json, log and scratch/."""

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

from .spec import Exited, Spec, Started

START_ERROR_CODE = 128


@dataclass(frozen=True, slots=True)
class Container:
    """A container, which runs once."""

    path: Path

    @property
    def log(self) -> Path:
        """The path of its log."""
        return self.path / "log"

    def spec(self) -> Spec:
        """Return its spec; an empty one if it is being removed."""
        return Spec.parse(read_record(self.path / "spec.json") or {})

    def write_spec(self, spec: Spec) -> None:
        """Write its spec. Once it has started, only the labels may change."""
        write_record(self.path / "spec.json", spec.format())

    def started(self) -> Started | None:
        """Return the record of its start; None if it never started."""
        if (record := read_record(path := self.path / "state.json")) == {}:
            return Started(datetime.fromtimestamp(path.stat().st_mtime, UTC).isoformat())
        return Started(**record) if record else None

    def exited(self) -> Exited | None:
        """Return the record of its exit; None while it runs, or if its shim was killed."""
        return Exited(**record) if (record := read_record(self.path / "exit.json")) else None

    def running(self) -> Started | None:
        """Return the record of its start if its shim, and therefore its process, is alive."""
        if (state := self.started()) is None or (self.path / "exit.json").exists():
            return None
        is_alive = state.boot in ("", boot_id()) and start_time(state.shim) == state.shim_started
        return state if is_alive else None

    def record_start_error(self, message: str) -> None:
        """Record it as exited, because its program could not be started."""
        now = SystemClock().now().isoformat()
        exited = Exited(START_ERROR_CODE, now, start_error=message)
        write_record(self.path / "exit.json", exited._asdict())
        write_record(self.path / "state.json", Started(now)._asdict())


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
