"""Runs the members of our store, or of etcd, as processes for the robustness test to break."""

import os
import shutil
import signal
import subprocess
import sys
from contextlib import suppress
from dataclasses import field
from enum import Enum
from pathlib import Path

from pybernetes.primitives.dataclass import dataclass
from pybernetes.testing.ports import free_port

from .network import MemberNetwork

STOP_S = 20.0
FILLER = "filler"
"""The file that fills a member's disk."""
DISK_MIB = {"ours": 96, "etcd": 320}
"""Small disk sizes; etcd preallocates files of 64 MB."""

FAKETIME = Path(f"/usr/lib/{os.uname().machine}-linux-gnu/faketime/libfaketimeMT.so.1")
STORE_SCRIPT = """
import sys
from pybernetes.services.store.storage import limits
if sys.argv[1] == "small":
    limits.LOG_LIMITS = limits.LogLimits(
        segment_bytes=64 << 10, reserve_bytes=16 << 10, snapshot_entries=150,
        snapshot_bytes=1 << 20, keep_entries=30, keep_bytes=64 << 10,
        write_bytes=4 << 10, sync_bytes=64 << 10, chunk_bytes=2 << 10,
    )
exec(sys.argv[2])
del sys.argv[1:3]
from pybernetes.services.store.__main__ import main
sys.exit(main())
"""
"""The program that runs a member of our store.

Its arguments are "small" or "usual" for the log limits, the code of `Member.sabotage`, and then the
store's own flags.
"""


class Kind(Enum):
    """The store implementation."""

    OURS = "ours"
    ETCD = "etcd"


@dataclass(slots=True)
class Member:
    """One member, its directory, and its process if it runs."""

    kind: Kind
    name: str
    root: Path
    client: str
    """The `host:port` for clients."""
    peer: str
    """The `host:port` for other members."""
    cluster: dict[str, str]
    """The peer addresses of all members, by name."""
    netns_prefix: tuple[str, ...] = ()
    """The command prefix that enters the member's network namespace."""

    is_small: bool = False
    """Whether to use small limits, for frequent snapshots and short logs."""

    has_fake_clock: bool = False
    """Whether the wall clock is faked, as set by `set_clock`."""

    sabotage: str = ""
    """Python code that injects a bug before the store starts, to test the suite itself."""

    process: subprocess.Popen[bytes] | None = None
    is_paused: bool = False
    is_stopping: bool = False
    is_removed: bool = False
    """Whether it has been removed from the cluster and must not run."""

    joins_existing_cluster: bool = False

    disk_full_faults: int = 0
    """The number of active faults that keep its disk full."""

    expected_exit_faults: int = 0
    """The number of active faults that may make it exit: full disks and its removal."""

    exits: list[str] = field(default_factory=list)
    """Descriptions of its unexpected exits."""

    @property
    def log(self) -> Path:
        """The path of its log file."""
        return self.root.parent / f"{self.name}.log"

    @property
    def is_running(self) -> bool:
        """Whether it has a process."""
        return self.process is not None

    def start(self) -> None:
        """Start the process, unless it is running or the member was removed."""
        if self.process is not None or self.is_removed:
            return
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                # setpriv has the kernel kill the member if its parent dies.
                (*self.netns_prefix, "setpriv", "--pdeathsig", "KILL", *self._command()),
                stdout=log,
                stderr=log,
                env=self._environment(),
            )

    def stop_with_signal(self, number: int) -> None:
        """Send a terminating signal and wait for the process to exit."""
        if self.process is None or self.is_stopping:
            return
        self.is_stopping = True
        self.process.send_signal(number)
        if self.is_paused:
            self.resume()
        try:
            self.process.wait(STOP_S)
        except subprocess.TimeoutExpired:
            self.exits.append(f"{self.name} did not end on signal {number}")
            self.process.kill()
            self.process.wait(STOP_S)
        self.process = None
        self.is_stopping = False

    def kill(self) -> None:
        """Kill the process and wait for it, even while another thread is stopping it."""
        process = self.process  # the other thread may reset the attribute
        if self.is_stopping and process is not None:
            process.kill()
            process.wait(STOP_S)
        self.stop_with_signal(signal.SIGKILL)

    def pause(self) -> None:
        """Pause the process with SIGSTOP."""
        if self.process is not None:
            self.process.send_signal(signal.SIGSTOP)
            self.is_paused = True

    def resume(self) -> None:
        """Resume a paused process."""
        if self.process is not None and self.is_paused:
            self.process.send_signal(signal.SIGCONT)
        self.is_paused = False

    def record_unexpected_exit(self) -> bool:
        """Record an unexpected exit; return whether there was one."""
        if self.process is None or self.is_stopping or self.process.poll() is None:
            return False
        self.exits.append(f"{self.name} ended by itself with {self.process.returncode}")
        self.process = None
        return True

    # Disk.

    def mount(self) -> None:
        """Mount a small tmpfs as the member's disk."""
        self.root.mkdir(parents=True, exist_ok=True)
        size = f"size={DISK_MIB[self.kind.value]}m"
        subprocess.run(["mount", "-t", "tmpfs", "-o", size, "tmpfs", self.root], check=True)

    def unmount(self) -> None:
        """Unmount the disk; the process must have exited."""
        subprocess.run(["umount", "--lazy", self.root], check=False, capture_output=True)

    def fill_disk(self, left_bytes: int) -> None:
        """Fill the disk, leaving `left_bytes` free."""
        free = shutil.disk_usage(self.root).free - left_bytes
        if free > 0:
            with suppress(OSError), (self.root / FILLER).open("ab") as file:
                # may fail if another write got there first
                os.posix_fallocate(file.fileno(), 0, free)

    def free_disk(self) -> None:
        """Free the space taken by `fill_disk`."""
        (self.root / FILLER).unlink(missing_ok=True)

    # Clock.

    def set_clock(self, text: str) -> None:
        """Set the wall clock, in libfaketime's syntax."""
        self._clock_file.write_text(text)

    @property
    def _clock_file(self) -> Path:
        return self.root.parent / f"{self.name}.clock"

    def _environment(self) -> dict[str, str]:
        environment = {**os.environ, "GRPC_VERBOSITY": "NONE"}
        if self.has_fake_clock:
            if not self._clock_file.exists():
                self.set_clock("+0")
            environment |= {
                "LD_PRELOAD": str(FAKETIME),
                "FAKETIME_TIMESTAMP_FILE": str(self._clock_file),
                "FAKETIME_CACHE_DURATION": "1",
                "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            }
        return environment

    def _command(self) -> tuple[str, ...]:
        data = self.root / "data"
        state = "existing" if self.joins_existing_cluster else "new"
        if self.kind is Kind.OURS:
            cluster = ",".join(f"{name}={peer}" for name, peer in self.cluster.items())
            return (
                sys.executable,
                "-c",
                STORE_SCRIPT,
                "small" if self.is_small else "usual",
                self.sabotage,
                f"--name={self.name}",
                f"--data-dir={data}",
                f"--listen={self.client}",
                f"--peer-listen={self.peer}",
                f"--initial-cluster={cluster}",
                f"--initial-cluster-state={state}",
                "--watch-progress-notify-interval=500ms",
            )
        cluster = ",".join(f"{name}=http://{peer}" for name, peer in self.cluster.items())
        client = f"http://{self.client}"
        peer = f"http://{self.peer}"
        return (
            "etcd",
            f"--name={self.name}",
            f"--data-dir={data}",
            f"--initial-cluster-state={state}",
            f"--listen-client-urls={client}",
            f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster={cluster}",
            "--logger=zap",
            "--log-outputs=stderr",
            *(("--snapshot-count=150",) if self.is_small else ()),
        )


def make_members(
    kind: Kind,
    directory: Path,
    count: int,
    network: MemberNetwork | None,
    *,
    is_small: bool,
    has_fake_clock: bool,
    sabotage: str = "",
) -> list[Member]:
    """Return the members of a new cluster, without starting them."""
    names = [f"s{number}" for number in range(1, count + 1)]

    def address(name: str, port: int) -> str:
        return f"{network.address(name)}:{port}" if network else f"127.0.0.1:{free_port()}"

    cluster = {name: address(name, 2380) for name in names}
    return [
        Member(
            kind=kind,
            name=name,
            root=directory / name,
            client=address(name, 2379),
            peer=cluster[name],
            cluster=cluster,
            netns_prefix=network.netns_prefix(name) if network else (),
            is_small=is_small,
            has_fake_clock=has_fake_clock,
            sabotage=sabotage,
        )
        for name in names
    ]
