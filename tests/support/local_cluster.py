"""A real cluster for a test: brought up with `pybernetes up`, driven with stock kubectl."""

import asyncio
import json
import os
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, contextmanager
from dataclasses import field
from pathlib import Path
from typing import Any, Self

from pybernetes.client.settle import Components, components
from pybernetes.cluster import plan, run_dir
from pybernetes.cluster.settings import DEFAULTS
from pybernetes.cluster.spec import ClusterSpec, load
from pybernetes.component.tls import TlsFiles
from pybernetes.operations import activity
from pybernetes.operations.faults import service_faults
from pybernetes.primitives.dataclass import dataclass
from pybernetes.pytest import Cluster
from pybernetes.pytest.clusters import DEFAULT_RUNTIME
from pybernetes.testing.ports import free_port

from . import forked, shell_image

PYBERNETES = forked.PYBERNETES
COMMAND_TIMEOUT_S = 120


@dataclass(frozen=True, slots=True)
class LocalCluster:
    """A cluster in its own directory; the caller must call `up` and `down`."""

    data_dir: Path
    stores: int = 1
    nodes: int = 1
    runtime: str = DEFAULT_RUNTIME
    api_port: int = field(default_factory=free_port)
    simulated_nodes: int = 0
    transport: str = ""
    """The transport; empty selects the default of `pybernetes up`."""
    images: str = DEFAULTS.images
    program: Path = PYBERNETES
    loads_shell: bool = True
    """Whether `up` gives a new cluster of the process runtime the shell image."""

    @classmethod
    def of(cls, spec: ClusterSpec) -> Self:
        """Return a handle for an existing cluster."""
        return cls(
            spec.data_dir, spec.stores, spec.nodes, spec.runtime, spec.api_port, images=spec.images
        )

    def up(self, *flags: str, env: dict[str, str] | None = None) -> str:
        """Start the cluster; return the command's output. Raises AssertionError on failure."""
        is_new = not (self.data_dir / "cluster.json").exists()
        output = run(*self.up_command, *flags, env=env)
        runs_images = self.nodes and self.runtime == "process" and self.images != "never"
        if is_new and runs_images and self.loads_shell:
            self.load(shell_image.archive())
        return output

    def load(self, archive: bytes) -> None:
        """Give the nodes an image."""
        with tempfile.NamedTemporaryFile(suffix=".tar") as file:
            Path(file.name).write_bytes(archive)
            run(self.program, "load", *self._data_dir_flag, file.name)

    @property
    def up_command(self) -> tuple[str | Path, ...]:
        """The `pybernetes up` command line."""
        return (
            self.program,
            "up",
            *self._data_dir_flag,
            f"--stores={self.stores}",
            f"--nodes={self.nodes}",
            f"--runtime={self.runtime}",
            f"--api-port={self.api_port}",
            f"--images={self.images}",
            *([f"--simulated-nodes={self.simulated_nodes}"] if self.simulated_nodes else []),
            *([f"--transport={self.transport}"] if self.transport else []),
        )

    def down(self, *, purge: bool = False) -> str:
        """Stop the cluster."""
        return run(self.program, "down", *self._data_dir_flag, *(["--purge"] if purge else []))

    @property
    def _data_dir_flag(self) -> tuple[str, ...]:
        return (f"--data-dir={self.data_dir}",)

    @property
    def kubeconfig(self) -> Path:
        """The administrator's kubeconfig."""
        return self.data_dir / "kubeconfig"

    @property
    def admin(self) -> TlsFiles:
        """The administrator's certificate."""
        pki = self.spec.pki
        return TlsFiles(pki / "ca.crt", pki / "admin.crt", pki / "admin.key")

    def kubectl(
        self, *arguments: str, stdin: str | None = None, timeout_s: float = COMMAND_TIMEOUT_S
    ) -> str:
        """Run kubectl; return its output. Raises AssertionError on failure."""
        return run("kubectl", *arguments, stdin=stdin, env=self.environment, timeout_s=timeout_s)

    def kubectl_json(self, *arguments: str) -> Any:
        """Run kubectl with `-o json`; return the parsed output."""
        return json.loads(self.kubectl(*arguments, "-o", "json"))

    @property
    def environment(self) -> dict[str, str]:
        """Environment in which kubectl finds this cluster."""
        return {
            **os.environ,
            "KUBECONFIG": str(self.kubeconfig),
            "KUBECTL_COMMAND_HEADERS": "0",
            "KUBECACHEDIR": f"{tempfile.gettempdir()}/kubectl-{os.geteuid()}",
        }

    @property
    def spec(self) -> ClusterSpec:
        """The cluster's stored specification."""
        spec = load(self.data_dir)
        assert spec is not None, f"there is no cluster in {self.data_dir}"
        return spec

    def settle(self, *only: str) -> None:
        """Wait until no component, or none of those named, has pending work."""

        async def settle() -> None:
            async with self.components(*only) as connected:
                await connected.settle()

        asyncio.run(settle())

    def components(self, *only: str) -> AbstractAsyncContextManager[Components]:
        """Connect to all components that act on objects, or the named ones, for `settle`."""
        spec = self.spec
        addresses = {
            each.name: each.health
            for each in plan.processes(spec)
            if not each.name.startswith("store-")
        }
        apiserver = addresses.pop("apiserver")
        return components(
            apiserver, {name: addresses[name] for name in only or addresses}, self.admin
        )

    def processes(self) -> dict[str, dict[str, Any]]:
        """Return the status of each process, by name."""
        status = json.loads(run(self.program, "status", *self._data_dir_flag, "--json"))
        return {process["name"]: process for process in status["processes"]}

    def memory_mib(self, field: str = "Pss") -> dict[str, float]:
        """Return the memory of each process, including the supervisor."""
        pids = {name: process["pid"] for name, process in self.processes().items()}
        pids["supervisor"] = run_dir.supervisor_pid(self.data_dir / "run")
        return {name: memory_mib(pid, field) for name, pid in pids.items()}

    def kill(self, name: str, number: int = signal.SIGKILL) -> int:
        """Send a signal to a process of the control plane; return its pid.

        After SIGSTOP the supervisor leaves it paused.
        """
        if number == signal.SIGSTOP:
            return service_faults.pause(self.spec, name)
        service_faults.wait_running(self.spec, name)
        pid = run_dir.pid_of(self.spec.run, name)
        assert pid, f"{name} does not run"
        os.kill(pid, number)
        return pid

    def watch(self, *arguments: str) -> Lines:
        """Run kubectl in the background and read its lines (`get -w`, `logs -f`)."""
        return Lines(["kubectl", *arguments], self.environment)


def load_images(cluster: Cluster, *archives: bytes) -> Cluster:
    """Give a cluster of the pytest plugin the shell image and these others; return the cluster.

    Unlike `pyb.load`, this leaves the run's other clusters without them.
    """
    assert cluster.spec is not None
    if cluster.spec.runtime == "fake":  # the default on macOS
        return cluster
    for archive in (shell_image.archive(), *archives):
        LocalCluster.of(cluster.spec).load(archive)
    return cluster


def memory_mib(pid: int, field: str = "Pss") -> float:
    """Return a field of a process's smaps_rollup; by default, the proportional set size (PSS)."""
    for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines():
        if line.startswith(f"{field}:"):
            return int(line.split()[1]) / 1024
    raise ValueError(f"no {field} of {pid}")


class Lines:
    """The output lines of a background command, which is terminated on exit."""

    def __init__(self, command: Sequence[str], env: dict[str, str]) -> None:
        self._process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=env)

    def __enter__(self) -> Lines:
        return self

    def __exit__(self, *_: object) -> None:
        self._process.terminate()
        self._process.wait()
        if self._process.stdout:
            self._process.stdout.close()

    def read_until(self, predicate: Callable[[str], bool]) -> list[str]:
        """Return the lines up to and including the first that satisfies `predicate`."""
        lines: list[str] = []
        assert self._process.stdout is not None
        for line in self._process.stdout:
            lines.append(line.rstrip("\n"))
            if predicate(lines[-1]):
                return lines
        raise AssertionError(f"the command ended before the wanted line; output: {lines}")


def attempt(
    *command: str | Path,
    stdin: str | None = None,
    env: dict[str, str] | None = None,
    timeout_s: float = COMMAND_TIMEOUT_S,
    prefix: Sequence[str] = (),
) -> subprocess.CompletedProcess[str]:
    """Run a command, and capture its output. For `prefix`, see `forked.model`.

    Progress reports are left out, because they depend on the machine's load.
    """
    if forked.can_run(command[0], env):
        with forked.model(prefix, env) as (like, variables):
            result = forked.run(
                command[1:], stdin=stdin, env=variables, timeout_s=timeout_s, like=like
            )
    else:
        result = subprocess.run(
            (*prefix, *command),
            input=stdin,
            capture_output=True,
            text=True,
            env=env,
            timeout=timeout_s,
            check=False,
        )
    result.stderr = activity.REPORT.sub("", result.stderr)
    return result


def run(*command: str | Path, **options: Any) -> str:
    """Like `attempt`, but return stdout. Raises AssertionError with the output on failure."""
    result = attempt(*command, **options)
    words = " ".join(map(str, command))
    assert result.returncode == 0, (
        f"{words}: exit {result.returncode}\n{result.stdout}{result.stderr}"
    )
    return result.stdout


def failing(*arguments: str, env: dict[str, str] | None = None) -> str:
    """Run a command of `pybernetes` that must fail without a traceback; return its output."""
    result = attempt(PYBERNETES, *arguments, env=env)
    output = result.stdout + result.stderr
    assert result.returncode == 1, output
    assert "Traceback" not in output, output
    return output


@contextmanager
def running(cluster: LocalCluster, *flags: str) -> Iterator[LocalCluster]:
    """Run a cluster for the duration of the context."""
    try:
        cluster.up(*flags)
        yield cluster
    finally:
        if (cluster.data_dir / "cluster.json").exists():
            run_dir.discard_pods(cluster.spec.run)
            cluster.down()
