"""The process runtime's on-disk state of each pod, enough to recover after a crash.

pods/UID/sandbox.json             the pod's network
pods/UID/{netns,ipcns,userns}     its namespaces of network, IPC and users, held by mounts
pods/UID/shm/                     memory that its containers share, at /dev/shm
pods/UID/containers/NAME/ATTEMPT/ spec.json, state.json, exit.json, log, scratch/
"""

import json
import os
from collections.abc import Iterator
from dataclasses import asdict
from datetime import UTC, datetime
from functools import lru_cache
from pathlib import Path
from typing import Any

from pybernetes.component.files import replace_file
from pybernetes.component.pids import start_time
from pybernetes.machinery.dataclass import dataclass

from ...core.pods.observed import (
    START_ERROR,
    START_ERROR_CODE,
    ContainerRun,
    Limits,
    Observed,
    Phase,
    Sandbox,
)
from ...core.resources.storage import Storage
from ...images.folders import remove
from ...node.disks import directory_usage, files_usage

KEPT_RUNS = 2
"""The newest run and the one before, for `kubectl logs --previous`."""
KILLED = 137


@dataclass(frozen=True, slots=True)
class RunFiles:
    """The directory of one run of a container."""

    path: Path

    @property
    def log(self) -> Path:
        """Where its output goes."""
        return self.path / "log"

    def spec(self) -> dict[str, Any]:
        """Return how it was started."""
        return _read(self.path / "spec.json") or {}

    def state(self) -> dict[str, Any] | None:
        """Return its pids and start; None when it never ran."""
        return _read(self.path / "state.json")

    def is_running(self) -> bool:
        """Say whether its shim, and so its program, is alive."""
        state = self.state()
        if state is None or (self.path / "exit.json").exists():
            return False
        is_of_now = state.get("boot", _boot()) == _boot()  # earlier versions did not note it
        return is_of_now and start_time(state["shim"]) == str(state["shim_started"])

    def run(self) -> ContainerRun | None:
        """Return the run as the agent observes it; None when it never ran, or is being removed."""
        state, spec = self.state(), self.spec()
        if state is None or not spec:
            return None
        alive = self.is_running()
        ended = _read(self.path / "exit.json")
        started_at = datetime.fromisoformat(_microseconds(state["started_at"]))
        name, attempt = self.path.parent.name, int(self.path.name)
        uid = self.path.parents[2].name
        finished_at, code, reason = None, 0, ""
        if not alive:
            code = ended["code"] if ended else KILLED
            reason = ("Error" if code else "Completed") if ended else "ContainerStatusUnknown"
            reason = "OOMKilled" if ended and ended.get("oom_killed") else reason
            reason = START_ERROR if ended and "start_error" in ended else reason
            stamp = _microseconds(ended["finished_at"]) if ended else None
            finished_at = datetime.fromisoformat(stamp) if stamp else started_at
        return ContainerRun(
            name=name,
            attempt=attempt,
            id=f"process://{uid}/{name}/{attempt}",
            image=spec.get("image_name", spec["image"]),
            spec_image=spec["image"],
            image_id=spec.get("image_id", spec["image"]),
            phase=Phase.RUNNING if alive else Phase.EXITED,
            started_at=started_at,
            finished_at=finished_at,
            exit_code=code,
            reason=reason,
            message=ended.get("start_error", "") if ended else "",
            limits=Limits(**spec["limits"]) if "limits" in spec else None,
            pid=state["pid"] if alive else 0,
        )

    def note_start_error(self, message: str, now: datetime) -> None:
        """Record the run as exited, because its program could not be started."""
        stamp = now.isoformat(timespec="microseconds")
        ended = {"code": START_ERROR_CODE, "finished_at": stamp, "start_error": message}
        _write(self.path / "exit.json", ended)
        state = {"pid": 0, "shim": 0, "shim_started": "", "started_at": stamp}
        _write(self.path / "state.json", state)

    def note_limits(self, limits: Limits) -> None:
        """Note what its control group has been set to since it began."""
        _write(self.path / "spec.json", {**self.spec(), "limits": asdict(limits)})


@dataclass(frozen=True, slots=True)
class PodFiles:
    """The directory of one pod."""

    path: Path

    @property
    def netns(self) -> Path:
        """The file that holds the pod's network namespace."""
        return self.path / "netns"

    @property
    def ipcns(self) -> Path:
        """The file that holds the namespace of its messages and shared memory."""
        return self.path / "ipcns"

    @property
    def userns(self) -> Path:
        """The file that holds the namespace of its users, if it has one."""
        return self.path / "userns"

    @property
    def shm(self) -> Path:
        """What its containers have at /dev/shm."""
        return self.path / "shm"

    def sandbox(self) -> dict[str, Any] | None:
        """Return what the sandbox was made with; None unless it is whole.

        After a restart of the machine its namespaces are gone, and only the files are left.
        """
        content = _read(self.path / "sandbox.json")
        if content is None:
            return None
        held = [content.get(name) for name in ("netns", "ipcns", "userns", "shm")]
        if not all(os.path.ismount(path) for path in held if path):
            return None
        pause = content.get("pause")
        if pause and start_time(pause["shim"]) != pause["shim_started"]:
            return None
        return content

    def _made_at(self) -> datetime:
        return datetime.fromtimestamp((self.path / "sandbox.json").stat().st_mtime, UTC)

    def pause(self) -> int | None:
        """Return the shim of the first of the processes that its containers share, if they do."""
        pause = (_read(self.path / "sandbox.json") or {}).get("pause")
        return int(pause["shim"]) if pause else None

    def save_sandbox(self, content: dict[str, Any]) -> None:
        """Note that the sandbox is whole."""
        _write(self.path / "sandbox.json", content)

    def forget_sandbox(self) -> None:
        """Note that there is no sandbox any more."""
        (self.path / "sandbox.json").unlink(missing_ok=True)

    def runs(self, name: str) -> list[RunFiles]:
        """Return the runs of a container, oldest first."""
        directory = self.path / "containers" / name
        attempts = sorted(int(each) for each in _names(directory) if each.isdigit())
        return [RunFiles(directory / str(attempt)) for attempt in attempts]

    def new_run(self, name: str, attempt: int, spec: dict[str, Any]) -> RunFiles:
        """Make the directory of a run; older ones than the one before are removed."""
        for old in self.runs(name)[: -KEPT_RUNS + 1]:
            remove(old.path)
        path = self.path / "containers" / name / str(attempt)
        if path.exists():  # of an attempt that never ran
            remove(path)
        (path / "scratch").mkdir(parents=True)
        _write(path / "spec.json", {**spec, "scratch": str(path / "scratch")})
        return RunFiles(path)

    def all_runs(self) -> Iterator[RunFiles]:
        """Yield every run of every container."""
        for container in sorted(_names(self.path / "containers")):
            yield from self.runs(container)

    def storage(self) -> dict[str, Storage]:
        """Return what each container keeps on disk."""
        found: dict[str, Storage] = {}
        for run in self.all_runs():
            before = found.get(run.path.parent.name, Storage())
            layer = directory_usage(run.path / "scratch" / "upper")
            logs = files_usage(run.path.glob("log*"))
            found[run.path.parent.name] = Storage(before.layer.plus(layer), before.logs.plus(logs))
        return found

    def observe(self) -> Observed:
        """Return what there is of the pod."""
        sandbox = self.sandbox()
        runs: dict[str, list[ContainerRun]] = {}
        for files in self.all_runs():
            run = files.run()
            if run is not None:
                runs.setdefault(run.name, []).append(run)
        return Observed(
            sandbox=Sandbox(sandbox["ip"], self._made_at()) if sandbox else None,
            runs={name: tuple(found) for name, found in runs.items()},
        )


@lru_cache(maxsize=1)
def _boot() -> str:
    """Return which of its starts the machine is in."""
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()


def _names(directory: Path) -> list[str]:
    """Return what is in a directory; nothing when it is not there, or no longer."""
    try:
        return os.listdir(directory)
    except FileNotFoundError:
        return []


def _microseconds(stamp: str) -> str:
    """Cut a stamp's nanoseconds to what datetime can hold."""
    return stamp[:26] + "+00:00"


def _read(path: Path) -> dict[str, Any] | None:
    try:
        content: dict[str, Any] = json.loads(path.read_text())
    except (FileNotFoundError, json.JSONDecodeError):  # a power failure leaves empty files
        return None
    return content


def _write(path: Path, content: dict[str, Any]) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    replace_file(path, json.dumps(content).encode(), 0o666, fsync=False)
