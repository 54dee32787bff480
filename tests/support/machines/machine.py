"""One machine of a lab: network, mount, PID, IPC and UTS namespaces, and a directory as its disk.

Machines share the host's other files. Each has its own /run, /proc, /sys, cgroup tree, machine ID,
boot ID and home directory.
"""

import ctypes
import hashlib
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from pybernetes.cluster.spec import ClusterSpec, load
from pybernetes.linux import mounting
from pybernetes.services.nodeagent.cgroups import leftovers
from pybernetes.services.nodeagent.cgroups.hierarchy import find
from tests.support import forked

from .namespaces import COMMAND_TIMEOUT_S, entered, output_of, run_in
from .router import INTERFACE, Port, Router

Word = str | Path

BIN = Path(sys.executable).parent
INIT = Path(__file__).with_name("init.py")
LOG_LINES = 40
PIDFD_SEND_SIGNAL = 424
"""Number of the system call: the Pythons of uv and conda lack signal.pidfd_send_signal."""


class Machine:
    """A lab machine, created by `Lab.add`. Its network interface is named `lan`."""

    def __init__(
        self, name: str, directory: Path, router: Router, port: Port, env: Mapping[str, str]
    ) -> None:
        self.name = name
        self.directory = directory
        """The machine's disk: the working and home directory of its commands."""
        self.data_dir = directory / "data"
        """The default data directory of its `pybernetes` commands."""
        self.kubeconfig = self.data_dir / "kubeconfig"
        self.port = port
        self.address = port.address
        self.bin = BIN
        """The directory of its `pybernetes` executable."""
        self.env: dict[str, str] = {}
        """Extra environment variables for the machine's commands; they override the lab's."""
        self._lab_env = env
        self._router = router
        self._id = hashlib.sha256(os.fsencode(directory)).hexdigest()[:32]
        self._power: ExitStack | None = None
        self._init_pid = self._net = self._pids = -1
        self._started: list[subprocess.Popen[str]] = []
        directory.mkdir(parents=True)

    def __repr__(self) -> str:
        return f"Machine({self.name}, {self.address})"

    @property
    def is_on(self) -> bool:
        """Whether the machine is powered on."""
        return self._power is not None

    @property
    def spec(self) -> ClusterSpec:
        """The machine's cluster.json."""
        spec = load(self.data_dir)
        assert spec is not None, f"{self.name} has no cluster"
        return spec

    # Commands.

    def run(self, *command: Word, **options: Any) -> str:
        """Return the standard output of a command; see `attempt`. Raises AssertionError."""
        __tracebackhide__ = True
        return output_of(self.name, self.attempt(*command, **options))

    def attempt(
        self,
        *command: Word,
        stdin: str = "",
        env: Mapping[str, str] | None = None,
        timeout_s: float = COMMAND_TIMEOUT_S,
    ) -> subprocess.CompletedProcess[str]:
        """Run a command that may fail. Raises AssertionError on timeout."""
        variables = self._environment(env or {})
        if forked.can_run(shutil.which(command[0], path=variables["PATH"]), variables):
            assert self.is_on, f"{self.name} is powered off"
            init = Path(f"/proc/{self._init_pid}")
            return forked.run(
                command[1:], stdin=stdin, env=variables, timeout_s=timeout_s, like=init
            )
        pipe = subprocess.PIPE
        with self.start(*command, env=env, stdin=pipe, stdout=pipe, stderr=pipe) as process:
            try:
                out, errors = process.communicate(stdin, timeout_s)
            except subprocess.TimeoutExpired as error:
                output = ((error.stdout or b"") + (error.stderr or b"")).decode(errors="replace")
                raise AssertionError(f"{self.name}: {command} timed out:\n{output}") from None
            finally:
                process.kill()
        return subprocess.CompletedProcess(command, process.returncode, out, errors)

    def start(
        self, *command: Word, env: Mapping[str, str] | None = None, **options: Any
    ) -> subprocess.Popen[str]:
        """Start a command with Popen's options; by default it logs to PROGRAM.log on the disk.

        The command is killed when the machine is powered off.
        """
        assert self.is_on, f"{self.name} is powered off"
        enter = ("nsenter", f"-t{self._init_pid}", "-m", "-n", "-u", "-i", "-w", "--")
        with ExitStack() as stack:
            if "stdout" not in options:
                log = self.directory / f"{Path(command[0]).name}.log"
                file = stack.enter_context(log.open("a"))
                options = {"stdout": file, "stderr": file, **options}
            options.setdefault("stdin", subprocess.DEVNULL)
            stack.enter_context(entered(self._pids, "pid_for_children"))
            process: subprocess.Popen[str] = subprocess.Popen(
                [*enter, *command], env=self._environment(env or {}), text=True, **options
            )
        self._started.append(process)
        return process

    def pybernetes(self, *arguments: Word, bin: Path | None = None, **options: Any) -> str:
        """Run `pybernetes` on the machine's data directory; `bin` selects another installation."""
        __tracebackhide__ = True
        return self.run((bin or self.bin) / "pybernetes", *arguments, **options)

    def kubectl(self, *arguments: Word, **options: Any) -> str:
        """Run kubectl with its kubeconfig, which only control-plane machines have."""
        __tracebackhide__ = True
        return self.run("kubectl", f"--kubeconfig={self.kubeconfig}", *arguments, **options)

    def kubectl_json(self, *arguments: Word) -> Any:
        """Run kubectl with `-o json`; return the parsed output."""
        return json.loads(self.kubectl(*arguments, "-o=json"))

    def _environment(self, more: Mapping[str, str]) -> dict[str, str]:
        return {
            **os.environ,
            "PATH": f"{self.bin}{os.pathsep}{os.environ['PATH']}",
            "HOME": str(self.directory),
            "XDG_STATE_HOME": str(self.directory / "state"),
            "PYBERNETES_DATA_DIR": str(self.data_dir),
            "KUBECONFIG": str(self.kubeconfig),
            **self._lab_env,
            **self.env,
            **more,
        }

    # Network access for clients in the test process.

    def network(self) -> AbstractContextManager[None]:
        """Move this thread into the machine's network namespace. Existing sockets do not move."""
        assert self.is_on, f"{self.name} is powered off"
        return entered(self._net, "net")

    def call[**P, T](self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Call a function in the machine's network namespace."""
        with self.network():
            return function(*args, **kwargs)

    def socket(self, kind: int = socket.SOCK_STREAM) -> socket.socket:
        """Return a new IPv4 socket in the machine's network namespace."""
        return self.call(socket.socket, socket.AF_INET, kind)

    # Processes.

    def path(self, path: Word) -> Path:
        """Return the host path of a path on the machine, such as /run or /proc/PID."""
        assert self.is_on, f"{self.name} is powered off"
        return Path(f"/proc/{self._init_pid}/root", str(path).lstrip("/"))

    def pids(self) -> set[int]:
        """Return the pids of the machine's processes, including pods, in its PID namespace."""
        return {int(name) for name in os.listdir(self.path("/proc")) if name.isdigit()} - {1}

    def kill(self, pid: int, number: int = signal.SIGKILL) -> None:
        """Signal a process by its pid in the machine's PID namespace, which `os.kill` cannot do."""
        process = os.open(self.path(f"/proc/{pid}"), os.O_RDONLY | os.O_DIRECTORY)
        try:
            libc = ctypes.CDLL(None, use_errno=True)
            if libc.syscall(PIDFD_SEND_SIGNAL, process, number, None, 0):
                raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
        finally:
            os.close(process)

    def freeze(self) -> None:
        """Pause all of the machine's processes.

        Its kernel still acknowledges packets and accepts connections.
        """
        self._signal_each(signal.SIGSTOP)

    def thaw(self) -> None:
        """Resume all of the machine's processes."""
        self._signal_each(signal.SIGCONT)

    def _signal_each(self, number: int) -> None:
        done: set[int] = set()
        while pids := self.pids() - done:  # a process may have forked meanwhile
            for pid in sorted(pids):
                with suppress(FileNotFoundError, ProcessLookupError):  # the process has exited
                    self.kill(pid, number)
            done |= pids
            if number == signal.SIGCONT:
                return

    # Power.

    def boot(self) -> None:
        """Boot with the same disk and address but no processes; the caller runs `pybernetes up`."""
        assert not self.is_on, f"{self.name} is already on"
        with ExitStack() as stack:
            cgroups = stack.enter_context(_cgroups(f"/pybernetes-lab-{self._id[:10]}"))
            init = stack.enter_context(self._start_init(cgroups))
            self._net = os.open(f"/proc/{self._init_pid}/ns/net", os.O_RDONLY)
            stack.callback(os.close, self._net)
            self._pids = os.open(f"/proc/{self._init_pid}/ns/pid", os.O_RDONLY)
            stack.callback(os.close, self._pids)
            self._router.plug(self.port, self._init_pid)
            stack.callback(self._router.remove, self.port)
            stack.callback(self._end_processes, init)
            stack.callback(self._router.unplug, self.port)
            setup = (
                "link set lo up",
                f"address add {self.address}/24 dev {INTERFACE}",
                f"link set {INTERFACE} up",
                f"route add default via {self.port.gateway}",
            )
            run_in(self._net, self.name, "ip", "-batch", "-", stdin="\n".join(setup))
            self._power = stack.pop_all()

    def power_off(self) -> None:
        """Take the link down, so that peers get no FIN or RST, then kill all processes and pods.

        The disk is preserved, including unsynced writes.
        """
        power = self._power
        self._power = None
        if power is not None:
            power.close()

    @contextmanager
    def _start_init(self, cgroups: Mapping[str, str]) -> Iterator[subprocess.Popen[str]]:
        files = {
            "/proc/sys/kernel/random/boot_id": Path("/proc/sys/kernel/random/uuid").read_text(),
            "/etc/machine-id": f"{self._id}\n",
            "/etc/hosts": f"127.0.0.1 localhost\n::1 localhost\n{self.address} {self.name}\n",
            "/etc/resolv.conf": f"nameserver {self.port.gateway}\n",
        }
        unshare = ("unshare", "--net", "--mount", "--uts", "--ipc", "--pid", "--fork")
        with subprocess.Popen(
            [*unshare, sys.executable, "-I", "-S", INIT],
            cwd=self.directory,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        ) as init:
            assert init.stdin is not None
            assert init.stdout is not None
            settings = {"hostname": self.name, "cgroups": cgroups, "files": files}
            init.stdin.write(json.dumps(settings) + "\n")
            init.stdin.flush()
            output = init.stdout.readline()
            assert output.strip().isdigit(), (
                f"{self.name} did not boot: {output}{init.stdout.read()}"
            )
            self._init_pid = int(output)
            yield init

    def _end_processes(self, init: subprocess.Popen[str]) -> None:
        os.kill(self._init_pid, signal.SIGKILL)  # the kernel kills the rest of the namespace
        while self._started:  # the PID namespace is destroyed only after these processes are reaped
            self._started.pop().wait()
        init.wait()

    def logs(self, lines: int = LOG_LINES) -> str:
        """Return the tail of each log of its services and background commands."""
        paths = [*self.directory.glob("*.log"), *self.data_dir.glob("logs/*.log")]
        return "".join(
            f"--- {self.name}: {path}\n"
            + "".join(path.read_text(errors="replace").splitlines(keepends=True)[-lines:])
            for path in sorted(paths)
        )


@contextmanager
def _cgroups(root: str) -> Iterator[dict[str, str]]:
    """Create a cgroup; yield its directory in each hierarchy, by the hierarchy's mount point.

    It is named and locked like a node agent's, so the next agent or lab removes it after a crash.
    """
    mounts = mounting.below("/")
    hierarchy = find(mounts)
    lock_fd = leftovers.create_locked_root(hierarchy, root)
    try:
        leftovers.remove_stale_roots(hierarchy)
        points = [mounted.path for mounted in mounts if mounted.type.startswith("cgroup")]
        yield {point: point + root for point in points if os.path.isdir(point + root)}
    finally:
        hierarchy.remove(root)
        os.close(lock_fd)
