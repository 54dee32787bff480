"""Manages the Docker container in which `up --in-docker` runs a whole cluster.

The cluster's data is in a Docker volume. The host's data directory also gets copies of the logs.
The paths in the output of commands are rewritten to the host's.
"""

import hashlib
import io
import json
import os
import re
import secrets
import shutil
import subprocess
import sys
import tarfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO, Any

from pybernetes.cluster import data_dirs, hints, launch
from pybernetes.cluster.settings import LOOPBACK
from pybernetes.cluster.spec import CLUSTERS, ClusterError
from pybernetes.contracts.dns_names import HOST_NAMES
from pybernetes.linux.files import replace_file
from pybernetes.machinery.host_restrictions import Restriction
from pybernetes.primitives.dataclass import dataclass

from ..activity import REPORT
from ..stop.down import STOP_TIMEOUT_S
from . import engine, image, tunnel
from .engine import docker

VOLUME_DIR = "/var/lib/pybernetes"
IMAGE_STORE_VARIABLE = "PYBERNETES_IMAGE_STORE"
"""This variable is set to `private`, so that image layers are stored in the volume."""
DATA_DIR = f"{VOLUME_DIR}/data"
HOST_FILES = f"{VOLUME_DIR}/host"
"""The prefix for copies of host files; the file's absolute path on the host follows."""
MIRRORED_DATA_DIR = re.compile(rf"{DATA_DIR}(?=/kubeconfig|/logs|/pki/(ca\.crt|admin\.)|[^/])")
"""Matches the container's data directory in paths that also exist on the host.

Those are the kubeconfig, the logs, the CA, the admin's credentials, and the directory itself.
"""
ORIGIN_FILE = "origin"
"""A file in the host's data directory that records the directory's path, to detect a copy."""
MODULES_MOUNT = "--mount=type=bind,source=/lib/modules,target=/lib/modules,readonly"
"""The mount that `modprobe` needs. Unlike --volume, it fails if the host lacks the directory."""


class Failed(Exception):
    """A command in the container failed, and has already printed the reason."""

    def __init__(self, code: int) -> None:
        self.code = code


@dataclass(frozen=True, slots=True)
class Container:
    """A cluster's container. Its fields are saved in the file `data_dirs.IN_DOCKER`."""

    directory: Path
    """The data directory on the host."""
    name: str
    """The name of the container and of its volume."""
    base_image: str = ""
    ingress: str = "auto"
    """The --ingress flag as the user gave it, before `auto` is resolved to port numbers."""

    def save(self) -> None:
        """Write the fields and ORIGIN_FILE to the host's data directory. Raises OSError."""
        self.directory.mkdir(parents=True, exist_ok=True, mode=0o700)
        self.directory.chmod(0o700)  # the user may have created the directory
        content = asdict(self)
        del content["directory"]
        replace_file(self.directory / data_dirs.IN_DOCKER, json.dumps(content, indent=2).encode())
        replace_file(self.directory / ORIGIN_FILE, os.fsencode(self.directory))

    def inspect(self) -> dict[str, Any] | None:
        """Return Docker's description of the container; None if there is none."""
        result = engine.attempt("container", "inspect", self.name)
        return json.loads(result.stdout)[0] if result.returncode == 0 else None

    def is_running(self) -> bool:
        """Return whether the container runs."""
        if not shutil.which("docker"):
            return False
        inspection = self.inspect()
        return bool(inspection and inspection["State"]["Running"])

    def replace(self, image_name: str) -> None:
        """Create the container, replacing one that has another image. The volume is kept."""
        inspection = self.inspect()
        if inspection is not None:
            if inspection["Config"]["Image"] == image_name:
                return
            if inspection["State"]["Running"]:
                print("The image has changed: restarting the cluster and its pods.", flush=True)
                self.stop()
            docker("container", "rm", self.name)
        # The host reaches the cluster's ports through a tunnel, which this token protects. The
        # token is passed in the environment, so that the process list does not show it.
        os.environ[tunnel.TOKEN_VARIABLE] = secrets.token_hex(tunnel.TOKEN_BYTES)
        arguments = (
            f"--name={self.name}",
            "--hostname=pybernetes",
            "--init",
            "--tmpfs=/run",
            "--privileged",
            "--userns=host",
            "--cgroupns=private",
            "--no-healthcheck",
            f"--stop-timeout={STOP_TIMEOUT_S}",
            *(f"--add-host={name}:host-gateway" for name in HOST_NAMES),
            f"--volume={self.name}:{VOLUME_DIR}",
            f"--publish={LOOPBACK}::{tunnel.PORT}",
            f"--env={data_dirs.VARIABLE}={DATA_DIR}",
            f"--env={tunnel.TOKEN_VARIABLE}",
            f"--env={IMAGE_STORE_VARIABLE}=private",
            "--entrypoint=python3",
            image_name,
            "-m",
            f"{__package__}.agent",
        )
        # Try with the kernel modules mounted, and then without them.
        if engine.attempt("create", MODULES_MOUNT, *arguments).returncode != 0:
            self._run_privileged("create", *arguments)
        image.remove_unused([inspection["Config"]["Image"]] if inspection else [])

    def start(self) -> None:
        """Start the container, but not yet the cluster in it. Raises ClusterError."""
        if self.inspect() is None:
            raise ClusterError(f"the container {self.name} is missing; run `pybernetes up`")
        self._run_privileged("start", self.name)

    def _run_privileged(self, *arguments: str) -> None:
        """Run `docker create` or `docker start`. On failure, raise ClusterError with advice."""
        result = engine.attempt(*arguments)
        if result.returncode != 0:
            error = result.stderr.strip().partition("\n")[0]
            restriction = Restriction(
                f"Docker cannot {arguments[0]} a privileged container: {error}",
                "use an engine that allows `docker run --privileged`, or on Linux run `pybernetes"
                " down --purge` and `pybernetes up`",
            )
            raise ClusterError(str(restriction))

    def stop(self) -> None:
        """Stop the container. As after a reboot, the cluster keeps its settings."""
        docker("stop", self.name)

    @contextmanager
    def started(self) -> Iterator[None]:
        """Keep the container running during the block.

        If it was stopped, stop it again afterwards.
        """
        if self.is_running():
            yield
            return
        self.start()
        try:
            yield
        finally:
            self.stop()

    def lines(self, arguments: Sequence[str]) -> Iterator[str]:
        """Run `pybernetes` inside; yield its output, with the host's paths. Raises Failed."""
        variables = self._prepare_variables()
        command = ("docker", "exec", *(f"--env={name}" for name in variables), self.name)
        with (
            TemporaryFile("w+", errors="replace") as errors,
            subprocess.Popen(
                (*command, "pybernetes", *arguments),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=errors,
                env=os.environ | variables,  # values stay out of the process list
                errors="replace",
            ) as process,
        ):
            yield from map(self._rewrite_for_host, process.stdout or ())
            code = process.wait()
            errors.seek(0)
            error_text = REPORT.sub("", errors.read())  # drop the "still ..." progress lines
            print(self._rewrite_for_host(error_text), end="", file=sys.stderr)
        if code != 0:
            raise Failed(code)

    def run(self, arguments: Sequence[str]) -> None:
        """Run `pybernetes` inside, and print its output. Raises Failed."""
        for line in self.lines(arguments):
            print(line, end="", flush=True)

    def attach(self, arguments: Sequence[str]) -> subprocess.Popen[bytes]:
        """Start `pybernetes` in the container, printing directly to this process's output.

        Closing the `stdin` of the returned process kills the command.
        """
        # Docker itself leaves a command running when its client exits. So a background job reads
        # standard input to its end, and then kills the shell's PID, which `pybernetes` has taken
        # over.
        script = 'exec 3<&0; { cat <&3; kill $$; } >/dev/null 2>&1 & exec pybernetes "$@"'
        command = ("docker", "exec", "--interactive", self.name, "sh", "-c", script, "sh")
        return subprocess.Popen((*command, *arguments), stdin=subprocess.PIPE)

    def _rewrite_for_host(self, text: str) -> str:
        """Rewrite the container's output, so that its paths and suggested commands suit the host.

        For example, the advice `pybernetes down` gains the flag that selects this cluster:
        `pybernetes down --name dev`.
        """
        directory = str(self.directory)
        flag = hints.flag_for(self.directory)
        if text.startswith(("{", "[")):  # JSON, so the replacements need its escapes
            directory = json.dumps(directory)[1:-1]
            flag = json.dumps(flag)[1:-1]
        text = text.replace(HOST_FILES, "")
        text = MIRRORED_DATA_DIR.sub(lambda _: directory, text)
        return hints.with_flag(text, flag)

    def _prepare_variables(self) -> dict[str, str]:
        """Return the environment variables to pass to a command in the container.

        If a service's setting names a host file, the file is copied in, and the variable names the
        copy.
        """
        variables = {
            name: value
            for name, value in os.environ.items()
            if name in image.PROXY_VARIABLES or name.startswith("PYBERNETES_")
        }
        variables.pop(data_dirs.VARIABLE, None)
        variables.pop(IMAGE_STORE_VARIABLE, None)
        for name, value in launch.settings_of(os.environ).items():
            if os.path.isabs(value) and os.path.isfile(value):
                variables[name] = self.copy(value)
        if ca_file := image.ca_file():
            variables[image.CA_VARIABLE] = self.copy(ca_file)
        return variables

    def copy(self, path: str) -> str:
        """Copy a file of the host into the volume; return its path there. Raises OSError."""
        with open(path, "rb") as file:
            return self.write(path, file)

    def write(self, path: str, content: IO[bytes]) -> str:
        """Store `content` as the copy of the host file `path`; return the copy's path."""
        script = 'umask 077 && mkdir -p "${1%/*}" && cat >"$1.partial" && mv "$1.partial" "$1"'
        target = HOST_FILES + path
        docker("exec", "--interactive", self.name, "sh", "-c", script, "sh", target, stdin=content)
        return target

    @contextmanager
    def temporary(self, path: str) -> Iterator[str]:
        """Yield a path in the container, and delete its file afterwards."""
        try:
            yield path
        finally:
            docker("exec", self.name, "rm", "-f", path)

    def save_logs(self) -> None:
        """Copy the services' logs to the host, where messages point. There may be none yet."""
        # Docker writes a tar archive to stdout, and we unpack it. If installed as a snap, Docker
        # cannot itself write to a hidden directory such as ~/.pybernetes.
        command = ("docker", "cp", f"{self.name}:{DATA_DIR}/logs", "-")
        with suppress(subprocess.SubprocessError, tarfile.ReadError):
            packed = subprocess.run(
                command, capture_output=True, check=True, timeout=engine.TIMEOUT_S
            )
            logs = self.directory / "logs"
            logs.mkdir(exist_ok=True)
            with tarfile.open(fileobj=io.BytesIO(packed.stdout)) as archive:
                for member in archive:
                    if member.isfile() and (file := archive.extractfile(member)):
                        target = logs / Path(member.name).name
                        target.touch(member.mode)
                        target.write_bytes(file.read())


def name_of(directory: Path) -> str:
    """Return the --name of a cluster; empty if it has none."""
    return directory.name if directory.parent.name == CLUSTERS else ""


def of(directory: Path) -> Container:
    """Return the Container saved in a data directory, or else a new one with a generated name.

    Raises ClusterError.
    """
    file = directory / data_dirs.IN_DOCKER
    try:
        container = Container(directory, **json.loads(file.read_bytes()))
    except FileNotFoundError:
        digest = hashlib.sha256(os.fsencode(directory)).hexdigest()[:8]
        return Container(
            directory, f"pybernetes-{name_of(directory) or data_dirs.DEFAULT}-{digest}"
        )
    except (ValueError, TypeError) as error:
        raise ClusterError(f"{file} is damaged, or from a newer release: {error}") from error
    # Reject a copied data directory, because it would share the container with its original. A
    # missing file is fine: the directory was moved rather than copied, or an older release wrote no
    # ORIGIN_FILE.
    with suppress(FileNotFoundError, PermissionError):
        origin = Path(os.fsdecode((directory / ORIGIN_FILE).read_bytes()))
        original_file = origin / data_dirs.IN_DOCKER
        if not original_file.samefile(file) and container.name in original_file.read_text():
            raise ClusterError(
                f"{directory} is a duplicate of {origin}, and the data of both is in one Docker"
                " volume; delete the duplicate with `rm -r`"
            )
    return container
