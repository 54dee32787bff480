"""ContainerRuntime: the interface and the contract of every runtime.

The same contract tests run against every implementation:

- Containers outlive the agent; a new agent finds them through `pods` and `inspect`.
- Every method is idempotent: creating what exists and removing what is gone both succeed.
- An unrequested change of a container calls `on_change` with the pod's UID. The call may be
  spurious, or lost in a crash; it only triggers a resync.
"""

import asyncio
import socket
from collections.abc import (
    AsyncGenerator,
    Awaitable,
    Callable,
    Collection,
    Iterable,
    Mapping,
    Sequence,
)
from dataclasses import field
from pathlib import Path
from typing import Protocol

from pybernetes.contracts.gaps import NodeGaps
from pybernetes.engine.core.logins import Login
from pybernetes.engine.host.owner_keeping import REAL_OWNERS, OwnerKeeping
from pybernetes.engine.logs import LogLine as LogLine
from pybernetes.primitives.dataclass import dataclass

from ..core.pods.observed import ContainerRun, Handler, Image, Limits, Observed
from ..core.pods.security import Security
from ..core.resources.storage import Storage

KEPT_RUNS = 2
"""A runtime keeps a container's newest run and the one before, for `kubectl logs --previous`."""

OnChange = Callable[[str], None]
"""Called with the UID of a pod whose state has changed."""
EmitEvent = Callable[[str, str], None]
"""Emits a pod event, given its reason and message."""


def discard_event(_reason: str, _message: str) -> None:
    """Discard an event."""


class StartError(Exception):
    """A container cannot be started; kubectl shows `reason` and the message."""

    def __init__(self, reason: str, message: str, *, event: str = "Failed") -> None:
        super().__init__(message)
        self.reason = reason
        self.event = event
        """The reason of the corresponding event."""
        self.image = ""
        """Set if the image at fault is that of a volume, and not the container's own."""


class Rejected(Exception):
    """A pod cannot have its devices or volumes on this node, and fails before it starts."""

    def __init__(self, message: str, reason: str = "UnexpectedAdmissionError") -> None:
        super().__init__(message)
        self.reason = reason


@dataclass(frozen=True, slots=True, kw_only=True)
class SandboxConfig:
    """The configuration of a pod sandbox."""

    uid: str
    name: str
    namespace: str
    hostname: str
    ip: str
    """The pod's IP; the node's if `host_network` is set."""
    host_network: bool = False
    resolv_conf: str = ""
    """Contents of /etc/resolv.conf; empty uses the host's."""
    hosts: str = ""
    """Contents of /etc/hosts."""
    host_pid: bool = False
    """Use the host's PID namespace."""
    host_ipc: bool = False
    privileged: bool = False
    """Whether any of the pod's containers is privileged."""
    share_processes: bool = False
    """Share one PID namespace between the containers."""
    sysctls: Mapping[str, str] = field(default_factory=dict)
    host_users: bool = True
    """If false, the pod gets its own user namespace."""
    cgroup: str = ""
    """The parent cgroup of the containers, such as `/kubepods/burstable/podUID`."""
    handler: str = ""
    """The runtime handler of the pod's RuntimeClass."""


@dataclass(frozen=True, slots=True)
class BoundMount:
    """A bind mount of a host path into a container."""

    source: str
    target: str
    read_only: bool = False
    recursive_read_only: bool = False
    """Submounts are read-only too."""
    propagation: str = ""
    """HostToContainer or Bidirectional; empty means that later mounts do not propagate."""
    optional: bool = False
    """Whether a runtime that cannot mount may skip this mount."""
    is_on_host: bool = False
    """Whether it is from a hostPath or a static local PV, whose files the cluster does not own."""
    provisioned: str = ""
    """The directory of the dynamically provisioned local PV that contains the source, if any."""
    is_resolved: bool = False
    """Whether the source had no symlinks when it was checked, and must not have any now."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ContainerConfig:
    """The configuration of one container run."""

    name: str
    attempt: int
    image: str
    pull_policy: str = "IfNotPresent"
    command: Sequence[str] = ()
    args: Sequence[str] = ()
    env: Mapping[str, str] = field(default_factory=dict)
    working_dir: str = ""
    mounts: Sequence[BoundMount] = ()
    user: int | None = None
    group: int | None = None
    groups: Sequence[int] = ()
    """Supplemental groups."""
    strict_groups: bool = False
    """Ignore the group memberships in the image."""
    runs_once: bool = False
    """Whether the container must never run twice, even after a power loss.

    The runtime must then record its start durably.
    """
    tty: bool = False
    stdin: bool = False
    """Keep stdin open for attached clients."""
    stdin_once: bool = False
    """Close stdin when the first client detaches."""
    target: str = ""
    """The container whose PID namespace this ephemeral container joins."""
    limits: Limits = Limits()
    oom_score: int = 0
    """The oom_score_adj, from -1000 to 1000."""
    security: Security = Security()
    stop_signal: str = ""
    """The stop signal, such as `SIGINT`; empty uses the image's, or SIGTERM."""
    logins: Mapping[str, Sequence[Login]] = field(default_factory=dict)
    """Pull credentials by registry and path, as in a pull secret; tried in order."""
    devices: Mapping[str, str] = field(default_factory=dict)
    """Maps device paths in the container to paths on the host."""
    cdi_devices: Sequence[str] = ()
    """CDI device names (`vendor.com/class=name`), for runtimes that support CDI."""
    annotations: Mapping[str, str] = field(default_factory=dict)
    """Annotations from device plugins, passed to a CRI runtime."""
    log_link: Path | None = None
    """The path at which the runtime links the container's log, for log collectors to find it."""


class ExecSession(Protocol):
    """A command that runs inside a container."""

    async def write(self, data: bytes) -> None:
        """Write to standard input, waiting for flow control."""
        ...

    async def close_stdin(self) -> None:
        """Close standard input."""
        ...

    def resize(self, width: int, height: int) -> None:
        """Resize the terminal, if there is one; the size is in characters."""
        ...

    def output(self) -> AsyncGenerator[tuple[str, bytes]]:
        """Yield (`stdout` or `stderr`, data) until the command exits."""
        ...

    async def wait(self) -> int:
        """Wait for the command and return its exit code."""
        ...

    async def close(self) -> None:
        """Kill the command if it is still running, and release its resources."""
        ...


class ContainerRuntime(Protocol):
    """Manages sandboxes and containers. The attribute values here are the defaults."""

    name: str
    """The runtime name, as in a node's containerRuntimeVersion before `://`."""
    version: str = ""
    handlers: Sequence[Handler] = (Handler(),)
    """The supported runtime handlers, the default first."""
    supports_strict_groups: bool = False
    """Whether the runtime supports `supplementalGroupsPolicy: Strict`."""
    shares_network: bool = False
    """Whether all pods use the host's network namespace."""
    has_node_network: bool = False
    """Whether the node has a network namespace of its own, which its hostNetwork pods join."""
    uses_bridge: bool = True
    """Whether pods attach to our bridge; False if another CNI plugin connects them."""
    uses_pod_cgroups: bool = True
    """Whether containers run in the agent's pod cgroups; False with the systemd cgroup driver."""
    owners: OwnerKeeping = REAL_OWNERS
    """How to set a volume file's user and group: with chown, or in an extended attribute."""
    gaps: NodeGaps = NodeGaps()
    """What the node refuses containers for. The agent sets it once the runtime has started."""
    folder: Path | None = None
    """The directory of images and writable layers; None if they are in the data directory."""
    image_folder: Path | None = None
    """The directory of images, if the writable layers are elsewhere."""
    fault: str = ""
    """Why the runtime is currently unavailable; empty if it is healthy."""

    async def start(self, on_change: OnChange) -> None:
        """Set up node-wide resources, and report changes to `on_change` from now on."""
        ...

    async def run_events(self) -> None:
        """Watch for container changes until cancelled."""
        ...

    async def pods(self) -> set[str]:
        """Return the UIDs of all pods that still have state in the runtime."""
        ...

    async def inspect(self, uid: str) -> Observed:
        """Return a pod's observed state."""
        ...

    async def create_sandbox(self, config: SandboxConfig) -> None:
        """Create the pod's network and the other resources that its containers share."""
        ...

    async def start_container(
        self, uid: str, config: ContainerConfig, emit: EmitEvent = discard_event
    ) -> None:
        """Pull the image if necessary and start a run; return once its process runs.

        Raises StartError. If the container was created but its program could not be started, the
        run is kept as exited with the reason `StartError`.
        """
        ...

    async def pull(self, config: ContainerConfig, emit: EmitEvent) -> None:
        """Pull the image of a container that cannot start yet, if needed. Raises StartError."""
        return

    async def has_image(self, name: str) -> bool:
        """Return whether an image is present, and needs no credentials. Raises StartError."""
        return False

    async def stop_container(self, uid: str, name: str, grace_s: float) -> None:
        """Send the stop signal, then SIGKILL after `grace_s` seconds; wait for the exit."""
        ...

    def ignores_stop_signal(self, uid: str, name: str) -> bool:
        """Return whether the stop signal is known to have no effect on a running container."""
        return False

    async def resize_container(self, uid: str, name: str, limits: Limits) -> None:
        """Update a running container's limits. Raises StartError on failure."""
        ...

    async def limit_pod(self, uid: str, memory_bytes: int, memory_volumes: Sequence[Path]) -> None:
        """Enforce a pod's memory limit (0: none), if its cgroup does not. Raises OSError.

        This is called in each sync. The files in `memory_volumes` count towards the limit.
        """
        return

    def pod_limit_error(self, uid: str) -> str:
        """Return why `limit_pod` has not lowered a pod's limit; "" if it has."""
        return ""

    async def release_network(self, uid: str) -> None:
        """Remove the sandbox of a terminated pod, keeping its containers and logs."""
        ...

    async def remove_sandbox(self, uid: str) -> None:
        """Stop and remove a pod's sandbox, containers and logs."""
        ...

    async def storage(self, uid: str) -> Mapping[str, Storage]:
        """Return the disk usage of a pod by container name. This walks all their files.

        A container's usage includes the logs of all its runs, but only its newest writable layer.
        The key "" (`SHARED`) has the files in /etc that the containers share.
        """
        ...

    async def images(self) -> Sequence[Image]:
        """List the images. Raises ConnectionError while there is a `fault`."""
        ...

    async def remove_image(self, id: str) -> None:
        """Remove an image unless a container uses it."""
        ...

    def remove_nameless_images(self) -> None:
        """Start to remove images with neither a name nor a container. By default, do nothing."""
        return

    async def remove_cached_layers(self) -> None:
        """Remove the layers that belong to no image, if the runtime keeps any."""
        return

    async def image_layers(
        self, uid: str, config: ContainerConfig, emit: EmitEvent = discard_event
    ) -> Sequence[Path]:
        """Pull an image volume if necessary; return its layer directories, topmost first.

        The layers are kept as long as the pod's sandbox; a restarted agent must call this again.
        Only the name (the volume's) and the image fields of `config` are used. Raises StartError.
        """
        ...

    def logs(
        self, uid: str, name: str, attempt: int, *, follow: bool, tail: int | None = None
    ) -> AsyncGenerator[LogLine]:
        """Yield a run's log lines, or the last `tail`; with `follow`, until it exits."""
        ...

    async def exec(
        self, uid: str, name: str, command: Sequence[str], *, tty: bool, stdin: bool
    ) -> ExecSession:
        """Start a command inside a running container. Raises StartError."""
        ...

    def exec_pids(self, uids: Collection[str]) -> Collection[int]:
        """Return the parent processes of these pods' exec commands, for freezing them.

        A runtime needs this only if such commands cannot be found through their namespaces.
        """
        return ()

    async def attach(self, uid: str, name: str, *, stdin: bool) -> ExecSession:
        """Attach to a running container's streams. Raises StartError."""
        ...

    async def socket_for(self, host: str) -> socket.socket | None:
        """Return a TCP socket that can reach `host`; None if any socket can. Raises OSError."""
        return None

    async def dial(self, uid: str, port: int) -> socket.socket:
        """Connect to a TCP port on localhost in the pod's network. Raises OSError.

        The socket is non-blocking, and the caller must close it.
        """
        ...

    async def close(self) -> None:
        """Stop watching; containers keep running."""
        ...


def group_runs(runs: Iterable[ContainerRun]) -> dict[str, tuple[ContainerRun, ...]]:
    """Return runs by container name, oldest first, as `Observed` has them."""
    by_name: dict[str, list[ContainerRun]] = {}
    for run in runs:
        by_name.setdefault(run.name, []).append(run)
    return {
        name: tuple(sorted(group, key=lambda run: run.attempt)) for name, group in by_name.items()
    }


def exit_reason(exit_code: int, *, is_oom_killed: bool = False) -> str:
    """Return the reason in the status of an exited container."""
    if is_oom_killed:
        return "OOMKilled"
    return "Error" if exit_code else "Completed"


EndPods = Callable[[ContainerRuntime], Awaitable[None]]
"""Stops or removes all pods, as `remove_pods` does, without a call of the runtime's `start`."""


async def remove_pods(runtime: ContainerRuntime) -> None:
    """Kill and remove all pods."""
    async with asyncio.TaskGroup() as tasks:
        for uid in sorted(await runtime.pods()):
            tasks.create_task(runtime.remove_sandbox(uid))
