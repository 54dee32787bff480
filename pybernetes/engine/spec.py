"""The description of a container for its shim (`spec.json`), and the shim's records about it.

A running container outlives an upgrade, so `Spec.parse` must read what every release has written.
"""

import json
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple, Self

STANDARD_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
IDS_PER_NAMESPACE = 1 << 16
"""The number of UIDs and GIDs in a user namespace, as in the kubelet."""

# The files in a container's directory.
SPEC_FILE = "spec.json"
STATE_FILE = "state.json"
EXIT_FILE = "exit.json"
LOG_FILE = "log"


class Mode(NamedTuple):
    """How a container is isolated. Code checks one of these traits, and not the mode's name.

    ROOT has namespaces that the host's root creates, and USER has them inside a user namespace.
    TRACED emulates them with the tracer. PLAIN is a process of the host, under Landlock alone.
    """

    name: str
    has_namespaces: bool = False
    """Without namespaces, the first process leads a process group, as a user of the host."""
    has_mounts: bool = False
    """The container can have an image and volumes."""
    is_host_root: bool = False
    """The shim can create devices, mount /sys, set trusted xattrs and become any user."""
    is_rootless: bool = False
    """The container is set up by root of a user namespace."""
    is_traced: bool = False


ROOT = Mode("root", has_namespaces=True, has_mounts=True, is_host_root=True)
USER = Mode("user", has_namespaces=True, has_mounts=True, is_rootless=True)
TRACED = Mode("traced", has_mounts=True, is_traced=True)
PLAIN = Mode("plain")
MODES = {mode.name: mode for mode in (ROOT, USER, TRACED, PLAIN)}


class Mount(NamedTuple):
    """A bind mount of a host path."""

    source: str
    target: str
    read_only: bool = False
    recursive_read_only: bool = False
    propagation: str = ""
    """HostToContainer, Bidirectional, or empty for none."""
    is_resolved: bool = False
    """The source had no symlinks when it was checked, and must not have any now."""


class Spec(NamedTuple):
    """Everything that a shim needs to run a container. A path that is "" is not set."""

    mode: Mode
    labels: Mapping[str, Any] = {}
    """Values that the caller stores with the container, as extra top-level keys in `spec.json`."""

    # --- the process ---
    argv: Sequence[str] = ()
    env: Mapping[str, str] = {}
    """With layers, HOME defaults to the user's home directory."""
    working_dir: str = ""
    tty: bool = False
    stdin: bool = False
    """Keep standard input open for attached clients."""
    stdin_once: bool = False
    """Close standard input when the first client detaches."""
    stop_signal: str = ""
    runs_once: bool = False
    """The container must not run twice, so the record of its start outlasts a power loss."""
    builder: int = 0
    """For a step of an image build, the builder's PID; otherwise 0.

    The container ends when the builder does, and leaves a layer in scratch/upper.
    """

    # --- its user ---
    user: str = ""
    """As in an image config (`name`, `uid`, `uid:gid`, `name:group`), resolved in the layers."""
    uid: int | None = None
    gid: int | None = None
    """`uid` and `gid` take precedence over `user`."""
    groups: Sequence[int] = ()
    strict_groups: bool = False
    """Ignore the memberships in the image's /etc/group."""
    real_ids: bool = False
    """Whether the user of a rootless container is one of the host user's subordinate IDs.

    If not, it is really the shim's own user, and only appears under the requested ID.
    """

    # --- its files ---
    scratch: str = ""
    """The directory for what the container writes, which `Engine.create` sets."""
    scratch_bytes: int = 1 << 30
    """The size limit of `scratch` if that is a tmpfs.

    It is a tmpfs for a container without an image, and on some of the host's file systems.
    """
    layers: Sequence[str] = ()
    """The directories of the image, topmost first; none for a container on the host's files."""
    volume_layers: Sequence[str] = ()
    """Further layers that must not be removed while the container runs."""
    read_only_root: bool = False
    volumes: Sequence[str] = ()
    """Directories that the image declares; they are writable even with a read-only root."""
    volumes_cover_mounts: bool = False
    """Whether such a directory shows the image's files even inside a mount. Needs namespaces."""
    mounts: Sequence[Mount] = ()
    files: Mapping[str, str] = {}
    """The texts of files to create, by path."""
    etc: Mapping[str, str] = {}
    """Files that the containers of a pod share. Maps a path in the container to the host's file.

    Such a file takes the place of an entry in `files` with the same path.
    """
    shm: str = ""
    """The directory to mount at /dev/shm."""
    devices: Mapping[str, str] = {}
    """The host's devices, by the container's path."""

    # --- without layers: what it sees of the host's files (`shim/setup/host_access.py`) ---
    hidden: Sequence[str] = ()
    """Directories that are replaced by empty ones."""
    shared: Sequence[str] = ()
    """Paths inside the hidden directories that stay visible."""
    masked: Sequence[str] = ()
    """Directories with the host's secrets, which are covered at every path that shows them."""

    # --- the paths of namespaces to enter ---
    hostname: str = ""
    netns: str = ""
    """If empty, the container has the host's network."""
    ipcns: str = ""
    pidns: str = ""
    """An empty `ipcns` or `pidns` means a new namespace, unless `host_ipc` or `host_pid` is set."""
    host_ipc: bool = False
    host_pid: bool = False
    userns: str = ""
    first_user: int = 0
    """The host's UID of root in `userns`."""
    cluster_userns: str = ""
    """Rootless, the user namespace in which the container is set up. If empty, one is created."""
    inside_userns: bool = False
    """The shim is in that namespace already."""

    # --- under the tracer: its addresses and signals ---
    ip: str = ""
    """The address to which the tracer redirects a bind to 0.0.0.0; if empty, it does not."""
    ports: str = ""
    """The directory in which the containers with that address record their ports."""
    high_ports: bool = False
    """Whether the tracer adds 64000 to ports below 1024, which the host's user may not bind."""
    diverted_ports: str = ""
    """The directory that records the replacements for ports that the host itself listens on.

    The default is the subdirectory `diverted` of `ports`.
    """
    private_prefix: str = ""
    """How the ClusterIPs begin that the tracer redirects to 127/8, such as `10.96.`; or empty."""
    shares_processes: bool = False
    """Whether it may signal the other containers below the parent directory of `ports`."""

    # --- its restrictions ---
    privileged: bool = False
    capabilities: Sequence[int] | None = None
    """None means all."""
    no_new_privileges: bool = False
    masked_proc: bool = True
    seccomp: str = ""
    """A BPF program in base64."""
    seccomp_flags: int = 0
    apparmor: str = ""
    cgroups: Sequence[str] = ()
    """The `cgroup.procs` files that each process joins before anything else."""
    oom: str = ""
    """The file that counts OOM kills: memory.events, memory.oom_control, or the watcher's."""
    memory_limits: Sequence[str] = ()
    """Where no cgroup limits memory, the files of the limits (`shim/memory`)."""
    memory_watcher: str = ""
    """The socket of the watcher that enforces `memory_limits`."""
    oom_score: int | None = None

    # --- its log ---
    log_bytes_max: int = 10 << 20
    log_files_max: int = 5
    log_link: str = ""
    """Where to keep a hard link to the current file."""

    @classmethod
    def read(cls, directory: str) -> Self:
        """Return the spec in a container's directory. Raises OSError."""
        with open(f"{directory}/{SPEC_FILE}") as file:
            return cls.parse(json.load(file))

    @classmethod
    def parse(cls, document: Mapping[str, Any]) -> Self:
        """Return the spec in the content of a `spec.json`."""
        fields = _non_null_fields(document, cls._fields)
        fields["mode"] = MODES[document.get("mode", PLAIN.name)]
        mounts = document.get("mounts", ())
        fields["mounts"] = [Mount(**_non_null_fields(mount, Mount._fields)) for mount in mounts]
        fields["labels"] = {key: document[key] for key in document.keys() - cls._fields}
        # Up to 0.3.0, two settings had other names.
        fields.setdefault("ip", document.get("pod_ip", ""))
        if document.get("traced"):
            fields["mode"] = TRACED
        return cls(**fields)

    @property
    def has_own_init(self) -> bool:
        """Whether a traced container's first process would be PID 1 if it had namespaces."""
        return not (self.shares_processes or self.host_pid)

    def format(self) -> dict[str, Any]:
        """Return the content of `spec.json`."""
        document = {**self.labels, **self._asdict(), "mode": self.mode.name}
        del document["labels"]
        return document | {"mounts": [mount._asdict() for mount in self.mounts]}


class Started(NamedTuple):
    """`state.json`, which exists before the container's program runs."""

    started_at: str
    """In RFC 3339."""
    pid: int = 0
    shim: int = 0
    """The shim's PID. `pid` is that of the container's first process."""
    shim_started: str = ""
    """The shim's start time, which tells it from a later process with its PID."""
    boot: str = ""
    """The host's boot ID, since a PID and its start time may repeat after a reboot.

    Early releases did not record it.
    """

    @classmethod
    def read(cls, directory: str) -> Self:
        """Return the record of a running container. Raises OSError."""
        with open(f"{directory}/{STATE_FILE}") as file:
            return cls(**json.load(file))


class Exited(NamedTuple):
    """`exit.json`, which a shim writes last."""

    code: int
    finished_at: str
    signal: int = 0
    oom_killed: bool = False
    start_error: str = ""
    """Why the program could not be started."""


class StartError(Exception):
    """The container cannot be started; the message gives the reason."""


def describe(error: Exception) -> str:
    """Return the message with which a process of the shim reports an error."""
    if isinstance(error, OSError) and error.strerror and not error.filename:
        return error.strerror
    if isinstance(error, OSError | StartError):
        return str(error)
    return f"{type(error).__name__}: {error}"


def _non_null_fields(document: Mapping[str, Any], names: Sequence[str]) -> dict[str, Any]:
    return {name: document[name] for name in names if document.get(name) is not None}
