"""The process runtime's on-disk state of each pod, enough to recover after a crash.

- `pods/UID/sandbox.json`: the pod's network
- `pods/UID/{netns,ipcns,userns}`: bind mounts of its network, IPC and user namespaces
- `pods/UID/shm/`: the /dev/shm that its containers share
- `pods/UID/ports/`: the addresses that its traced containers have bound
- `pods/UID/volume-layers/`: an empty file for each layer of its image volumes
- `pods/UID/containers/NAME/ATTEMPT/`: a run, which is one of `pybernetes.engine`'s containers
"""

import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, suppress
from dataclasses import asdict, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, TypedDict, cast

from pybernetes.engine.container import Container, read_record, write_record
from pybernetes.engine.host.owner_keeping import OwnerKeeping
from pybernetes.engine.spec import Spec
from pybernetes.linux.files import names_in
from pybernetes.linux.machine import boot_id
from pybernetes.linux.pids import start_time
from pybernetes.primitives.dataclass import dataclass

from ...core.pods.observed import (
    REBOOTED,
    REBOOTED_CODE,
    START_ERROR,
    ContainerRun,
    Limits,
    Observed,
    Phase,
    Sandbox,
)
from ...core.resources.storage import SHARED, Storage
from ...host.disks import directory_usage, files_usage
from ...host.public_paths import set_mode
from ..protocol import KEPT_RUNS, exit_reason
from ..sandbox_files import ETC

REFUSED_BYTES_MAX = 4096
"""How much is read of the file in which the tracer lists what it has refused to do."""
# These two limits leave room for the advice in an event's 1024 characters.
REFUSALS_SHOWN = 3
REFUSAL_CHARS_MAX = 120


class SandboxRecord(TypedDict, total=False):
    """The content of sandbox.json: the pod's SandboxConfig, and what was created for it.

    A key is absent if the pod lacks that resource, or if an older release wrote the file.
    """

    # The fields of SandboxConfig that are read from here.
    ip: str
    hostname: str
    hosts: str
    resolv_conf: str
    cgroup: str
    host_network: bool
    host_ipc: bool
    host_pid: bool
    share_processes: bool

    netns: str | None
    """The path of the network namespace; None if the pod uses the host's."""
    node_network_id: str
    """The ID of the node's own network, which `netns` is or is attached to."""
    ipcns: str
    userns: str
    first_user: int
    """The host's UID for root in `userns`."""
    cluster_userns: str
    """The user namespace of a rootless cluster, which owns `netns`."""
    shm: str
    pause: dict[str, Any]
    """The PID of the pause process (`first`), and the PID and start time of its shim."""
    etc: dict[str, str]
    """The host's path of each shared file in /etc."""


@dataclass(frozen=True, slots=True)
class PodFiles:
    """The directory of one pod."""

    path: Path

    @property
    def netns(self) -> Path:
        """The bind mount of the pod's network namespace."""
        return self.path / "netns"

    @property
    def ipcns(self) -> Path:
        """The bind mount of the pod's IPC namespace."""
        return self.path / "ipcns"

    @property
    def userns(self) -> Path:
        """The bind mount of the pod's user namespace, if it has one."""
        return self.path / "userns"

    @property
    def shm(self) -> Path:
        """The directory that the containers mount at /dev/shm."""
        return self.path / "shm"

    @property
    def ports(self) -> Path:
        """The directory with a symlink from each port of traced containers to its IP."""
        return self.path / "ports"

    def volume_layers(self) -> list[str]:
        """Return the names of the layers of the pod's image volumes."""
        return [marker.name for marker in self.path.glob("volume-layers/*")]

    def add_volume_layers(self, layers: Iterable[Path]) -> None:
        """Record an image volume's layers, so that they can be locked again."""
        self.path.mkdir(exist_ok=True, mode=0o700)
        (self.path / "volume-layers").mkdir(exist_ok=True)
        for layer in layers:
            (self.path / "volume-layers" / layer.name).touch()

    def sandbox(self) -> SandboxRecord | None:
        """Return the contents of sandbox.json; None unless the sandbox is intact.

        After a reboot, its namespaces are gone and only the files remain.
        """
        content = read_record(self.path / "sandbox.json")
        if not content or not _is_of_this_boot(content):
            return None
        mount_points = [content.get(name) for name in ("netns", "ipcns", "userns", "shm")]
        try:
            directory_device = os.stat(self.path).st_dev
            mount_devices = [os.stat(path).st_dev for path in mount_points if path]
        except FileNotFoundError:
            return None
        # A path on the same device as the pod's directory is no longer mounted. `ismount` would
        # take ten times as long.
        if directory_device in mount_devices:
            return None
        if content.get("pause") and not self.pause_pids():
            return None
        return cast("SandboxRecord", content)

    def _observe_sandbox(self) -> Sandbox | None:
        """Return the observed sandbox; None unless it is intact."""
        record = self.sandbox()
        if record is None:
            return None
        try:
            saved_at = (self.path / "sandbox.json").stat().st_mtime
        except FileNotFoundError:  # another thread has just begun to remove the sandbox
            return None
        return Sandbox(record["ip"], datetime.fromtimestamp(saved_at, UTC))

    def pause_pids(self) -> tuple[int, ...]:
        """Return (the shim's PID, the pause process's PID); empty if no pause process runs."""
        content = read_record(self.path / "sandbox.json") or {}
        pause = content.get("pause") if _is_of_this_boot(content) else None
        # The start time shows that the PID has not been reused by another process.
        if pause and start_time(pause["shim"]) == pause["shim_started"]:
            return pause["shim"], pause["first"]
        return ()

    def write_etc(self, texts: Mapping[str, str], owners: OwnerKeeping) -> dict[str, str]:
        """Write the files in /etc that the containers share, from their texts by file name.

        Return the host's path for each path in a container, such as `/etc/hosts`.
        """
        host_paths = {}
        for name, text in texts.items():
            if text:
                path = self.path / name
                path.write_text(text, "utf-8")
                set_mode(path, 0o644, owners)
                host_paths[f"/etc/{name}"] = str(path)
        return host_paths

    def save_sandbox(self, content: dict[str, Any]) -> None:
        """Write sandbox.json, which marks the sandbox as complete."""
        write_record(self.path / "sandbox.json", {**content, "boot": boot_id()})

    def forget_sandbox(self) -> None:
        """Remove sandbox.json."""
        (self.path / "sandbox.json").unlink(missing_ok=True)

    def runs(self, name: str) -> list[Container]:
        """Return the runs of a container, oldest first."""
        directory = self.path / "containers" / name
        attempts = sorted(int(entry) for entry in names_in(directory) if entry.isdigit())
        return [Container(directory / str(attempt)) for attempt in attempts]

    def outdated_runs(self, name: str, attempt: int) -> list[Container]:
        """Return the runs to remove before starting `attempt`: all but the newest one.

        That one is removed too if it is a leftover of `attempt` itself, from a start that failed.
        """
        runs = self.runs(name)
        newest = runs[-(KEPT_RUNS - 1) :]  # KEPT_RUNS is 2, and includes the new run
        kept = [run for run in newest if run.path.name != str(attempt)]
        return [run for run in runs if run not in kept]

    def run(self, name: str, attempt: int) -> Container:
        """Return a run of a container, whether or not it exists."""
        return Container(self.path / "containers" / name / str(attempt))

    def all_runs(self) -> Iterator[Container]:
        """Yield every run of every container."""
        for container in sorted(names_in(self.path / "containers")):
            yield from self.runs(container)

    def storage(self) -> dict[str, Storage]:
        """Return the disk usage of each container: its newest writable layer, and all its logs.

        The shared files in /etc are counted under the key SHARED.
        """
        by_container = {SHARED: Storage(files_usage(self.path / name for name in ETC))}
        for run in self.all_runs():
            name = run.path.parent.name
            older_runs = by_container.get(name, Storage())
            layer = directory_usage(run.path / "scratch" / "upper")
            logs = files_usage(run.path.glob("log*"))
            by_container[name] = Storage(layer, older_runs.logs.plus(logs))
        return by_container

    def observe(self) -> Observed:
        """Return the pod's observed state."""
        sandbox = self._observe_sandbox()
        runs: dict[str, list[ContainerRun]] = {}
        for run in self.all_runs():
            observed = _observe_run(run)
            if observed is not None:
                runs.setdefault(observed.name, []).append(observed)
        return Observed(
            sandbox=sandbox,
            runs={name: tuple(container_runs) for name, container_runs in runs.items()},
        )


def _is_of_this_boot(record: Mapping[str, Any]) -> bool:
    if "boot" not in record:  # older releases did not record it
        return True
    return bool(record["boot"] == boot_id())


def _observe_run(run: Container) -> ContainerRun | None:
    """Return the observed run; None if it never started or is being removed."""
    labels = run.spec().labels
    state = run.started()
    if state is None:
        return None
    is_running = run.is_alive(state)
    if not (run.path / "spec.json").exists():  # the run is being removed
        return None
    uid, _, name, attempt = run.path.parts[-4:]  # UID/containers/NAME/ATTEMPT
    image = labels.get("image", "")
    observed = ContainerRun(
        name=name,
        attempt=int(attempt),
        id=f"process://{uid}/{name}/{attempt}",
        image=labels.get("image_name", image),
        spec_image=image,
        image_id=labels.get("image_id", image),
        phase=Phase.RUNNING if is_running else Phase.EXITED,
        started_at=datetime.fromisoformat(state.started_at),
        limits=Limits(**labels["limits"]) if "limits" in labels else None,
        pid=state.pid if is_running else 0,
    )
    if is_running:
        return observed
    if (exited := run.exited()) is None:  # it has ended without a record of its exit
        return replace(
            observed, finished_at=observed.started_at, exit_code=REBOOTED_CODE, reason=REBOOTED
        )
    reason = exit_reason(exited.code, is_oom_killed=exited.oom_killed)
    return replace(
        observed,
        finished_at=datetime.fromisoformat(exited.finished_at),
        exit_code=exited.code,
        reason=START_ERROR if exited.start_error else reason,
        message=exited.start_error,
        tracer_limit=_tracer_warning(run, labels.get("traced_because", "")) if exited.code else "",
    )


def _tracer_warning(run: Container, restriction: str) -> str:
    """Return a warning about the last things that the tracer refused; empty if there are none.

    `restriction` is why the container is traced; it is empty if the container is not.
    """
    if not restriction:
        return ""
    lines: list[str] = []
    with suppress(OSError), ExitStack() as stack:
        # The container can replace this file, for example with a symlink or a FIFO.
        file = os.open(run.path / "scratch/refused", os.O_NOFOLLOW | os.O_NONBLOCK)
        stack.callback(os.close, file)
        lines = os.pread(file, REFUSED_BYTES_MAX, 0).decode(errors="replace").splitlines()
    quoted = ", ".join(repr(line)[:REFUSAL_CHARS_MAX] for line in lines[-REFUSALS_SHOWN:] if line)
    if not quoted:
        return ""
    return f"The tracer refused {quoted}. The container is traced, because {restriction}"


def with_limits(spec: Spec, limits: Limits) -> Spec:
    """Return a spec that records the limits of its cgroup."""
    return spec._replace(labels={**spec.labels, "limits": asdict(limits)})
