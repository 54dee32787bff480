"""`up` and `restore` of a cluster that runs in one Docker container (`up --in-docker`).

Both start the container and run the same command inside it. Then they start the forwarder. `saved`
is the host's copy of the spec, or None for a new cluster.
"""

import argparse
import fcntl
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from pybernetes.cluster import data_dirs, launch, mounts, run_dir
from pybernetes.cluster.log_file import last_line
from pybernetes.cluster.setting_types import Syntax
from pybernetes.cluster.settings import (
    DEFAULTS,
    ISOLATED,
    LOOPBACK,
    SETTINGS,
    flag_of,
    format_flags,
)
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.cluster.spec_changes import with_split_ranges
from pybernetes.cluster.validation import validate
from pybernetes.contracts import ingress_ports
from pybernetes.operations.backup import locations
from pybernetes.operations.in_docker import engine, host_paths, image, ports, tunnel
from pybernetes.operations.in_docker.container import HOST_FILES, Container, Failed
from pybernetes.operations.store import external_etcd

from .up import IS_UP, announce

FIXED_SETTINGS = {
    "runtime": "process",
    "images": "always",
    "api_address": LOOPBACK,
    "rootless_network": ISOLATED,
}
"""The settings that have the same value in every cluster in Docker."""
OWN_ROOTS = {"mounts": ""}
"""The setting that keeps hostPath data in the volume, where it outlasts the container."""
CONTAINER_SETTINGS = tuple(name for name, setting in SETTINGS.items() if setting.works_in_docker)
"""The settings that `up` passes to the container."""
FILE_SETTINGS = tuple(name for name in CONTAINER_SETTINGS if SETTINGS[name].syntax is Syntax.FILE)
"""The settings that name a file on the host, which must be copied into the container."""
HANDLED_ARGUMENTS = (
    "command",
    "name",
    "data_dir",
    "in_docker",
    "base_image",
    "full",
    "timeout",
    "archive",
    "copy",
    "force",
)
"""The arguments that are not settings, but have an effect. All others are refused, not ignored."""
FLAG_NAMES = {"machine": "--machine-name", **external_etcd.FLAGS}
"""Flag names that `flag_of` cannot derive from the field."""


def given_fields(arguments: argparse.Namespace) -> dict[str, Any]:
    """Return the fields of ClusterSpec that flags set. Raises ClusterError for unusable flags."""
    overrides = {}
    for name, value in vars(arguments).items():
        flag = FLAG_NAMES.get(name) or flag_of(name)
        is_given = value is not None and value is not False
        if name in CONTAINER_SETTINGS and value is not None:
            overrides[name] = value
        elif name in FIXED_SETTINGS and value not in (None, FIXED_SETTINGS[name]):
            raise ClusterError(f"{flag}: a cluster in Docker always uses {FIXED_SETTINGS[name]}")
        elif name not in (*FIXED_SETTINGS, *HANDLED_ARGUMENTS) and is_given:
            raise ClusterError(f"{flag} is not supported for a cluster in Docker")
    _refuse_host_paths_in_variables()
    return overrides


def _refuse_host_paths_in_variables() -> None:
    """Raise ClusterError if an environment variable for a service names an unusable host path.

    The container only gets copies of host files. That does not work for a directory, a socket, or a
    log that the service writes.
    """
    for name, value in launch.settings_of(os.environ).items():
        if not os.path.isabs(value):
            continue
        is_special = os.path.exists(value) and not os.path.isfile(value)  # a directory or a socket
        if is_special or name.endswith("_LOG_PATH"):
            raise ClusterError(
                f"{name}: a cluster in Docker cannot use {value} on the host; it only gets copies"
                " of regular files. A relative path is in the container's data directory"
            )


def up(container: Container, arguments: argparse.Namespace) -> None:
    """Create, upgrade or start a cluster. Raises ClusterError, Failed."""
    if arguments.archive is not None:
        raise ClusterError("--from is not supported for a cluster in Docker")
    started_s = time.monotonic()
    directory = container.directory
    overrides = given_fields(arguments)
    saved = data_dirs.mirrored(directory)
    # Validate before the slow image build.
    fields = with_split_ranges(overrides | FIXED_SETTINGS)
    validate(replace(saved or ClusterSpec(directory), **fields))
    engine.require()
    if saved is not None and not engine.has("volume", container.name):
        raise ClusterError(
            f"Docker has no volume {container.name}, which held this cluster's data; switch to its"
            " `docker context`, or start over with `pybernetes down --purge`"
        )
    if arguments.base_image is not None:
        container = replace(container, base_image=arguments.base_image)
    image_name = image.ensure(container.base_image)
    container.save()
    if saved is not None and mounts.has_whole_host(saved.mounts):
        print("Moving the hostPath data: restarting the cluster and its pods.", flush=True)
        host_paths.save(container, saved)
        overrides |= OWN_ROOTS
    container.replace(image_name)
    if saved is None:
        container.stop()  # an interrupted attempt may have left it running
        overrides.setdefault("context", data_dirs.context_of(directory))
    ingress = overrides.get("ingress", container.ingress)
    was_down = not container.is_running()
    if was_down:
        stop_forwarder(directory)
        overrides |= FIXED_SETTINGS | _choose_host_ports(
            directory, saved, overrides.get("api_port"), ingress
        )
    elif ingress == container.ingress == "auto":
        # The running cluster knows only the ports that were chosen for "auto" on the host.
        overrides.pop("ingress", None)
    with _starting(container, was_down=was_down):
        overrides |= _copy_files(container, saved, overrides)
        options = [f"--timeout={arguments.timeout}"]
        if arguments.force:
            options.append("--force")
        _run_until_up(container, ["up", *options, *format_flags(overrides)])
        replace(container, ingress=ingress).save()
        changes_kubeconfig = "api_port" in overrides or "context" in overrides
        spec = _ensure_forwarder(container, must_restart=changes_kubeconfig)
    announce(spec, started_s)


def _copy_files(
    container: Container, saved: ClusterSpec | None, overrides: dict[str, Any]
) -> dict[str, str]:
    """Copy the host files that flags name into the container; return their paths there.

    Files that an earlier `up` named are copied again, to the same path: HOST_FILES followed by the
    path on the host.
    """
    for name in FILE_SETTINGS:
        earlier = getattr(saved, name, "")
        if earlier.startswith(HOST_FILES) and name not in overrides:
            with suppress(FileNotFoundError):  # the last copy stays in use
                container.copy(earlier.removeprefix(HOST_FILES))
    return {name: container.copy(overrides[name]) for name in FILE_SETTINGS if overrides.get(name)}


def restore(container: Container, arguments: argparse.Namespace) -> None:
    """Restore a backup into a stopped cluster, and start it. Raises ClusterError, Failed."""
    started_s = time.monotonic()
    directory = container.directory
    overrides = given_fields(arguments)
    location = locations.parse(arguments.archive)
    if location.startswith(locations.S3):
        raise ClusterError("a cluster in Docker cannot read from S3; download the archive first")
    engine.require()
    if container.is_running():
        raise ClusterError(
            f"{directory}: this cluster is running; stop it with `pybernetes down` first"
        )
    stop_forwarder(directory)
    host_ports = _choose_host_ports(
        directory, data_dirs.mirrored(directory), overrides.get("api_port"), ingress="off"
    )
    overrides |= {
        "api_port": host_ports["api_port"],
        "api_address": LOOPBACK,
        "runtime": FIXED_SETTINGS["runtime"],
    }
    if data_dirs.mirrored(directory) is None:  # otherwise the cluster keeps its mounts
        overrides |= OWN_ROOTS
    options = [f"--timeout={arguments.timeout}", *format_flags(overrides)]
    if arguments.copy:
        options.append("--copy")
    with _starting(container, was_down=True):
        with container.temporary(container.copy(location)) as archive:
            _run_until_up(container, ["restore", archive, *options])
        spec = _ensure_forwarder(container, must_restart=True)
    announce(spec, started_s)


def _choose_host_ports(
    directory: Path, saved: ClusterSpec | None, api_port: int | None, ingress: str
) -> dict[str, Any]:
    """Return the API and Ingress ports of a cluster that is down. Raises ClusterError."""
    others = (cluster.spec for cluster in data_dirs.find() if cluster.directory != directory)
    used_ports = {port for other in others for port in ports.reserved_ports(other)}
    if api_port is None:
        api_port = saved.api_port if saved else ports.choose(DEFAULTS.api_port, None, used_ports)
    requested_ingress_ports = ingress_ports.parse(ingress)
    if not ports.is_free(api_port):
        raise _port_in_use("--api-port", api_port)
    for port in requested_ingress_ports.values():
        if not ports.is_free(port):
            raise _port_in_use("--ingress", port)
    if ingress == "auto":
        earlier_ports = ingress_ports.parse(saved.ingress) if saved else {}
        used_ports.add(api_port)
        ingress = ",".join(
            str(ports.choose(ingress_port, earlier_ports.get(ingress_port), used_ports))
            for ingress_port in (80, 443)
        )
    return {"api_port": api_port, "ingress": ingress}


def _port_in_use(flag: str, port: int) -> ClusterError:
    return ClusterError(
        f"{flag}: cannot listen on {LOOPBACK}:{port}, which is in use or needs root; use a"
        f" different {flag}"
    )


@contextmanager
def _starting(container: Container, *, was_down: bool) -> Iterator[None]:
    """Start the container; on failure, restore its previous state and save its logs on the host."""
    container.start()
    try:
        yield
    except Failed, ClusterError, OSError:
        container.save_logs()
        if was_down:
            container.stop()
        raise


def _run_until_up(container: Container, command: Sequence[str]) -> None:
    """Run a command in the container, and print its output up to the success message.

    That message would come too early, because the ports are not forwarded yet.
    """
    is_shown = True
    for line in container.lines(command):
        if line.startswith(IS_UP):
            is_shown = False
        if is_shown:
            print(line, end="", flush=True)


def _ensure_forwarder(container: Container, *, must_restart: bool) -> ClusterSpec:
    """Make the cluster reachable from the host, with a current kubeconfig; return its spec."""
    directory = container.directory
    if must_restart or not run_dir.supervisor_pid(directory / "run"):  # a forwarder holds this lock
        stop_forwarder(directory)
        _start_forwarder(container)
    spec = data_dirs.mirrored(directory)
    assert spec is not None
    if spec.api_port in ports.moved(directory):
        raise _port_in_use("--api-port", spec.api_port)
    return spec


def _start_forwarder(container: Container) -> None:
    inspection = container.inspect()
    if inspection is None or not inspection["State"]["Running"]:
        raise ClusterError(f"the container has stopped; see `docker logs {container.name}`")
    port = inspection["NetworkSettings"]["Ports"][f"{tunnel.PORT}/tcp"][0]["HostPort"]
    variables = (variable.partition("=") for variable in inspection["Config"]["Env"])
    environment = {name: value for name, _, value in variables}
    token = environment[tunnel.TOKEN_VARIABLE]
    log = container.directory / "forwarder.log"
    command = (
        sys.executable,
        "-P",
        "-m",
        "pybernetes.operations.in_docker.forwarder",
        container.directory,
        port,
    )
    with log.open("wb") as errors:
        process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=errors,
            cwd=container.directory,
            env=os.environ | {tunnel.TOKEN_VARIABLE: token},
            start_new_session=True,
        )
    assert process.stdout is not None
    with process.stdout:
        is_ready = bool(process.stdout.read())  # it writes to stdout and closes it once it is ready
    process.returncode = 0  # the forwarder outlives this command; Popen must not warn of that
    if not is_ready:
        raise ClusterError(
            f"cannot forward the cluster's ports through {LOOPBACK}:{port}: {last_line(log)}. If"
            " this shell runs in a container itself, run `pybernetes up` on Docker's host"
        )


def stop_forwarder(directory: Path) -> None:
    """Stop the port forwarder and wait until it has released its ports."""
    if pid := run_dir.supervisor_pid(directory / "run"):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
        with (directory / "run/lock").open() as lock:
            fcntl.flock(lock, fcntl.LOCK_SH)  # blocks until the forwarder has exited
