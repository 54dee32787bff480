"""Records a machine's last successful backup, and its last scheduled failure.

The record is a file in the data directory. The backup schedule and `pybernetes status` read it.
"""

import fcntl
import json
import os
from dataclasses import asdict, fields, replace
from typing import Any

from pybernetes.component.clock import SystemClock
from pybernetes.linux.files import replace_file
from pybernetes.machinery import timestamps
from pybernetes.primitives.dataclass import dataclass

from .spec import ClusterSpec

FILE = "last-backup.json"


@dataclass(frozen=True, slots=True)
class History:
    """The file's content. Times are RFC 3339, or empty if the event never occurred."""

    time: str = ""
    """When the last backup succeeded, whether it was manual or scheduled."""
    destination: str = ""
    """The archive's path or URL."""
    scheduled_time: str = ""
    scheduled_to: str = ""
    """The --backup-to of the last scheduled backup that succeeded."""
    failure_time: str = ""
    failure: str = ""
    failing: bool = False
    """Whether the latest scheduled backup failed."""


def read(spec: ClusterSpec) -> History:
    """Return the history; an empty one if the file is missing or damaged."""
    try:
        content = json.loads((spec.data_dir / FILE).read_bytes())
        # Keep only the known fields whose values have the right type.
        types: Any = {field.name: type(field.default) for field in fields(History)}
        valid = {name: value for name, value in content.items() if type(value) is types.get(name)}
        history = History(**valid)
        if history.scheduled_time:
            timestamps.parse(history.scheduled_time)  # only to detect a damaged time
    except FileNotFoundError, ValueError, AttributeError:
        return History()
    return history


def update(spec: ClusterSpec, **changes: Any) -> None:
    """Change fields of the history. Raises OSError."""
    # The run directory serves as the lock.
    spec.run.mkdir(exist_ok=True, mode=0o700)
    lock = os.open(spec.run, os.O_RDONLY)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)  # a manual and a scheduled backup may end together
        content = json.dumps(asdict(replace(read(spec), **changes)), indent=2)
        replace_file(spec.data_dir / FILE, content.encode())
    finally:
        os.close(lock)


def record_failure(spec: ClusterSpec, reason: str, **changes: Any) -> None:
    """Log why a scheduled backup failed, and record it if the disk has space."""
    print(f"backup to {spec.backup_to} failed: {reason}", flush=True)
    try:
        now = timestamps.format(SystemClock().now())
        update(spec, failure_time=now, failure=reason, failing=True, **changes)
    except OSError as error:
        print(f"cannot write {FILE}: {error.strerror}", flush=True)


def due_s(spec: ClusterSpec, history: History, now_s: float) -> float:
    """Return the Unix time of the next scheduled backup."""
    if history.scheduled_to != spec.backup_to or not history.scheduled_time:
        return now_s
    last_s = timestamps.parse(history.scheduled_time).timestamp()
    if last_s > now_s:  # the clock was set back
        return now_s
    return last_s + spec.backup_interval_s


def format_history(spec: ClusterSpec, history: History) -> list[str]:
    """Return the lines for `pybernetes status`."""
    last = f"{history.time}, {history.destination}" if history.time else "none"
    lines = [f"Last backup:  {last}"]
    if spec.backup_to:
        schedule = f"every {spec.backup_interval} to {spec.backup_to}, keeping {spec.backup_keep}"
        lines.append(f"Backups:      {schedule}")
        if history.failing:
            lines.append(f"The backup at {history.failure_time} FAILED: {history.failure}")
    return lines
