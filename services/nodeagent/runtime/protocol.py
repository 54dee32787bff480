"""ContainerRuntime: the interface and the contract of every runtime.

The contract, tested alike on every implementation:

- What runs outlives the agent; a new agent finds it by `pods` and `inspect` and goes on.
- Every method may be repeated: making what is there and ending what is gone succeed.
- A change of a container that nobody asked for calls `on_change` with the pod's uid. The call may
  come too often or not at all after a crash; it only means "look again".
"""

import socket
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from dataclasses import field
from pathlib import Path
from typing import Protocol

from pybernetes.machinery.dataclass import dataclass

from ..core.images.pull_credentials import Login
from ..core.pods.observed import Handler, Image, Limits, Observed
from ..core.pods.security import Security
from ..core.resources.storage import Storage

OnChange = Callable[[str], None]
"""Told the uid of a pod of which something changed."""
Tell = Callable[[str, str], None]
"""Told reason and message of what a pod's events should say of a container's image."""


def tell_nobody(_reason: str, _message: str) -> None:
    """Let nobody know."""


class StartError(Exception):
    """A container cannot be started; kubectl shows `reason` and the message."""

    def __init__(self, reason: str, message: str, *, event: str = "Failed") -> None:
        super().__init__(message)
        self.reason = reason
        self.event = event
        """The reason of the event that tells of it."""


class Rejected(Exception):
    """A pod cannot have its devices or volumes on this node, and fails before it starts."""

    def __init__(self, message: str, reason: str = "UnexpectedAdmissionError") -> None:
        super().__init__(message)
        self.reason = reason


@dataclass(frozen=True, slots=True, kw_only=True)
class SandboxConfig:
    """What the containers of one pod share."""

    uid: str
    name: str
    namespace: str
    hostname: str
    ip: str
    """The pod's address; of the node's network when `host_network`."""
    host_network: bool = False
    resolv_conf: str = ""
    """Text of /etc/resolv.conf; empty: the machine's own."""
    hosts: str = ""
    """Text of /etc/hosts."""
    host_pid: bool = False
    """Its programs see, and are among, those of the node."""
    host_ipc: bool = False
    privileged: bool = False
    """One of its containers is."""
    share_processes: bool = False
    """Its containers see each other's programs."""
    sysctls: Mapping[str, str] = field(default_factory=dict)
    host_users: bool = True
    """Otherwise its users are nobody on the node."""
    cgroup: str = ""
    """Control group below which those of its containers go, as `/kubepods/burstable/podUID`."""
    handler: str = ""
    """Which of the runtime's ways of running pods is meant."""


@dataclass(frozen=True, slots=True)
class BoundMount:
    """A path of the node that a container sees."""

    source: str
    target: str
    read_only: bool = False
    recursive_read_only: bool = False
    """What is mounted below is read-only, too."""
    propagation: str = ""
    """HostToContainer or Bidirectional: mounts that are made later are seen; else they are not."""
    optional: bool = False
    """A runtime that cannot mount goes without."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ContainerConfig:
    """One run of one container."""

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
    """Further ones to which its programs belong."""
    strict_groups: bool = False
    """To none that only its image puts them into."""
    tty: bool = False
    stdin: bool = False
    """Keep its input open for those who attach."""
    stdin_once: bool = False
    """The first of them who leaves ends it."""
    target: str = ""
    """The container whose processes this one sees, beside its own."""
    limits: Limits = Limits()
    oom_score: int = 0
    """How readily the kernel ends it when the machine runs out of memory: -1000 to 1000."""
    security: Security = Security()
    stop_signal: str = ""
    """As `SIGINT`; empty: its image's, or SIGTERM."""
    logins: Mapping[str, Sequence[Login]] = field(default_factory=dict)
    """For pulling its image, by registry and path as in a pull secret; tried in turn."""
    devices: Mapping[str, str] = field(default_factory=dict)
    """Paths in the container, and what they are on the node."""
    cdi_devices: Sequence[str] = ()
    """Further devices, as `vendor.com/class=name`: for runtimes that read CDI's files."""
    annotations: Mapping[str, str] = field(default_factory=dict)
    """From device plugins, for a CRI runtime."""
    log_link: Path | None = None
    """Where the runtime links the log for log collectors; see `log_links`."""


@dataclass(frozen=True, slots=True)
class LogLine:
    """A piece of a container's output."""

    time: str
    """RFC 3339 with nanoseconds."""
    stream: str
    text: bytes
    """With its line end, unless the line goes on in the next piece."""


class ExecSession(Protocol):
    """A command that runs inside a container."""

    async def write(self, data: bytes) -> None:
        """Send to its standard input; returns when it may take more."""
        ...

    async def close_stdin(self) -> None:
        """End its standard input."""
        ...

    def resize(self, width: int, height: int) -> None:
        """Tell its terminal, if it has one, its size in characters."""
        ...

    def output(self) -> AsyncGenerator[tuple[str, bytes], None]:
        """Yield (`stdout` or `stderr`, data) until it has ended."""
        ...

    async def wait(self) -> int:
        """Return its exit code."""
        ...

    async def close(self) -> None:
        """End it if it still runs, and release what it holds."""
        ...


class ContainerRuntime(Protocol):
    """Makes sandboxes and containers. What a runtime does not say of itself is as it is here."""

    name: str
    """As in a node's containerRuntimeVersion, before `://`."""
    version: str = ""
    handlers: Sequence[Handler] = (Handler(),)
    """The ways in which it runs pods, the usual one first."""
    keeps_strict_groups: bool = False
    """Whether programs can be kept out of groups that only their image puts them into."""
    shares_network: bool = False
    """Whether all its pods are on the machine's own network."""
    uses_bridge: bool = True
    """False if another CNI plugin connects its pods."""
    uses_pod_cgroups: bool = True
    """False with the systemd cgroup driver: its containers are outside the cgroups that we make."""
    folder: Path | None = None
    """Where images and writable layers are; None: with the node's own data."""
    fault: str = ""
    """Why it can run nothing at the moment; empty: it can."""

    async def start(self, on_change: OnChange) -> None:
        """Make what all pods share, and tell `on_change` of changes from now on."""
        ...

    async def run_events(self) -> None:
        """Follow what happens to containers, for ever."""
        ...

    async def pods(self) -> set[str]:
        """Return the uids of all pods of which anything is left here."""
        ...

    async def inspect(self, uid: str) -> Observed:
        """Return what there is of a pod."""
        ...

    async def create_sandbox(self, config: SandboxConfig) -> None:
        """Make the pod's network and whatever else its containers share."""
        ...

    async def start_container(
        self, uid: str, config: ContainerConfig, tell: Tell = tell_nobody
    ) -> None:
        """Pull the image if need be, and start a run; returns once its program runs.

        Raises StartError. If the container was created but its program could not be started,
        the run stays, as exited with the reason `StartError`.
        """
        ...

    async def stop_container(self, uid: str, name: str, grace_s: float) -> None:
        """SIGTERM, SIGKILL after `grace_s` seconds; returns when it has ended."""
        ...

    async def resize_container(self, uid: str, name: str, limits: Limits) -> None:
        """Give a running container other limits. Raises StartError when that cannot be."""
        ...

    async def release_network(self, uid: str) -> None:
        """Remove the sandbox of a pod whose containers have all ended; they and their logs stay."""
        ...

    async def remove_sandbox(self, uid: str) -> None:
        """End and remove everything of a pod, its logs too."""
        ...

    async def storage(self, uid: str) -> Mapping[str, Storage]:
        """Return what each container of a pod keeps on disk. Costs a look at each of its files."""
        ...

    async def images(self) -> Sequence[Image]:
        """Return the images that are here. Raises ConnectionError while there is a `fault`."""
        ...

    async def remove_image(self, id: str) -> None:
        """Remove an image that no container uses; one that is used stays."""
        ...

    async def image_layers(
        self, uid: str, config: ContainerConfig, tell: Tell = tell_nobody
    ) -> Sequence[Path]:
        """Pull an image if need be, and return its layers as directories, the top first.

        They stay as long as the pod's sandbox; if the agent starts anew, once it has asked again.
        Of `config` its name, which is that of a volume, and what is about images counts.
        Raises StartError.
        """
        ...

    def logs(
        self, uid: str, name: str, attempt: int, *, follow: bool, tail: int | None = None
    ) -> AsyncGenerator[LogLine, None]:
        """Yield a run's output, or its last `tail` pieces; with `follow`, until it has ended."""
        ...

    async def exec(
        self, uid: str, name: str, command: Sequence[str], *, tty: bool, stdin: bool
    ) -> ExecSession:
        """Start a command inside a running container. Raises StartError."""
        ...

    async def attach(self, uid: str, name: str, *, stdin: bool) -> ExecSession:
        """Join a running container's streams from now on. Raises StartError."""
        ...

    async def socket_for(self, host: str) -> socket.socket | None:
        """Return a TCP socket that can connect to `host`; None if any can. Raises OSError."""
        return None

    async def dial(self, uid: str, port: int) -> socket.socket:
        """Connect to a TCP port as the pod's own programs do at localhost. Raises OSError.

        The socket does not block and is the caller's to close.
        """
        ...

    async def close(self) -> None:
        """Stop looking; what runs goes on."""
        ...
