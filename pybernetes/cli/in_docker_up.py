"""`up` and `restore` of a cluster in Docker."""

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

from pybernetes.cluster import data_dirs, launch, run_dir
from pybernetes.cluster.log_file import last_line
from pybernetes.cluster.spec import (
    AUTOSCALING,
    ISOLATED,
    LOOPBACK,
    NODE_SIZE,
    RELEASE,
    ClusterError,
    ClusterSpec,
    with_split_ranges,
)
from pybernetes.cluster.validation import validate
from pybernetes.contracts import ingress_ports
from pybernetes.operations import external_etcd
from pybernetes.operations.backup import locations
from pybernetes.operations.in_docker import engine, image, ports, tunnel
from pybernetes.operations.in_docker.container import HOST_FILES, Container, Failed
from pybernetes.operations.up import flag_of

from .up import IS_UP, announce

FIXED = {
    "runtime": "process",
    "images": "always",
    "api_address": LOOPBACK,
    "rootless_network": ISOLATED,
}
FILES = ("scheduler_config", "simulated_config")
SPEC_FIELDS = (
    "stores",
    "nodes",
    "simulated_nodes",
    "api_port",
    "pod_cidr",
    "service_cidr",
    "ingress",
    "load_balancer",
    "load_balancer_cidr",
    "certificate_lifetime",
    "transport",
    "context",
    "tls_sans",
    "cloud_provider",
    "provider_id",
    "controllers",
    *NODE_SIZE,
    *FILES,
    "apiserver_workers",
    *AUTOSCALING,
    *RELEASE,
)
"""The fields of ClusterSpec that `up` passes to the container."""
HANDLED = (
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
"""All other arguments are rejected rather than silently ignored."""
FLAG_NAMES = {"machine": "--machine-name", **external_etcd.FLAGS}
"""Flag names that `flag_of` cannot derive from the field."""


def given_fields(arguments: argparse.Namespace) -> dict[str, Any]:
    """Return the fields of ClusterSpec that flags set. Raises ClusterError for unusable flags."""
    overrides = {}
    for name, value in vars(arguments).items():
        flag = FLAG_NAMES.get(name) or flag_of(name)
        if name in SPEC_FIELDS and value is not None:
            overrides[name] = value
        elif name in FIXED and value not in (None, FIXED[name]):
            raise ClusterError(f"{flag}: a cluster in Docker always uses {FIXED[name]}")
        elif name not in (*FIXED, *HANDLED) and value is not None and value is not False:
            raise ClusterError(f"{flag} is not supported for a cluster in Docker")
    for name, value in launch.settings_of(os.environ).items():
        is_path = os.path.isabs(value) and os.path.exists(value) and not os.path.isfile(value)
        if is_path or (name.endswith("_LOG_PATH") and os.path.isabs(value)):
            raise ClusterError(
                f"{name}: a cluster in Docker cannot use {value} on the host; it only gets copies"
                " of regular files. A relative path is in the container's data directory"
            )
    return overrides


def up(container: Container, arguments: argparse.Namespace) -> None:
    """Create, upgrade or start a cluster. Raises ClusterError, Failed."""
    if arguments.archive is not None:
        raise ClusterError("--from is not supported for a cluster in Docker")
    started_s = time.monotonic()
    directory = container.directory
    overrides = given_fields(arguments)
    saved = data_dirs.mirrored(directory)
    # validate before the slow image build
    validate(replace(saved or ClusterSpec(directory), **with_split_ranges(overrides)))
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
    container.replace(image_name)
    if saved is None:
        container.stop()  # an interrupted attempt may have left it running
        overrides.setdefault("context", data_dirs.context_of(directory))
    ingress = overrides.get("ingress", container.ingress)
    was_down = not container.is_running()
    if was_down:
        stop_forwarder(directory)
        overrides |= FIXED | _host_ports(directory, saved, overrides.get("api_port"), ingress)
    elif ingress == container.ingress == "auto":
        overrides.pop("ingress", None)
    with _starting(container, was_down=was_down):
        overrides |= _copy_files(container, saved, overrides)
        options = [f"--timeout={arguments.timeout}", *["--force"] * arguments.force]
        _run(container, ["up", *options, *flags(overrides)])
        replace(container, ingress=ingress).save()
        spec = _forward(container, has_changed=bool(overrides.keys() & {"api_port", "context"}))
    announce(spec, started_s)


def _copy_files(
    container: Container, saved: ClusterSpec | None, overrides: dict[str, Any]
) -> dict[str, str]:
    """Copy the files that flags name, now or earlier; return the new paths for `overrides`."""
    for name in FILES:
        earlier = getattr(saved, name, "")
        if earlier.startswith(HOST_FILES) and name not in overrides:
            with suppress(FileNotFoundError):  # the last copy stays in use
                container.copy(earlier.removeprefix(HOST_FILES))
    return {name: container.copy(overrides[name]) for name in FILES if overrides.get(name)}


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
    host_ports = _host_ports(
        directory, data_dirs.mirrored(directory), overrides.get("api_port"), "off"
    )
    overrides |= {
        "api_port": host_ports["api_port"],
        "api_address": LOOPBACK,
        "runtime": FIXED["runtime"],
    }
    options = [f"--timeout={arguments.timeout}", *flags(overrides)]
    options += ["--copy"] if arguments.copy else []
    with _starting(container, was_down=True):
        with container.temporary(container.copy(location)) as archive:
            _run(container, ["restore", archive, *options])
        spec = _forward(container, has_changed=True)
    announce(spec, started_s)


def flags(fields: dict[str, Any]) -> list[str]:
    """Return the flags that set fields of ClusterSpec."""
    return [
        f"{flag_of(name)}={value}"
        if not isinstance(value, bool)
        else flag_of(name if value else f"no_{name}")
        for name, value in fields.items()
    ]


def _host_ports(
    directory: Path, saved: ClusterSpec | None, api_port: int | None, ingress: str
) -> dict[str, Any]:
    """Return the API and Ingress ports of a cluster that is down. Raises ClusterError."""
    others = (each.spec for each in data_dirs.find() if each.directory != directory)
    used_ports = {port for other in others for port in ports.fixed(other)}
    if api_port is None:
        default_port = ClusterSpec(directory).api_port
        api_port = saved.api_port if saved else ports.choose(default_port, None, used_ports)
    host_ports = ingress_ports.parse(ingress)
    for flag, port in (
        ("--api-port", api_port),
        *(("--ingress", ingress_port) for ingress_port in host_ports.values()),
    ):
        if not ports.is_free(port):
            raise _port_in_use(flag, port)
    if ingress == "auto":
        earlier = ingress_ports.parse(saved.ingress) if saved else {}
        used_ports.add(api_port)
        ingress = ",".join(
            str(ports.choose(ingress_port, earlier.get(ingress_port), used_ports))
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
    except (Failed, ClusterError, OSError):
        container.save_logs()
        if was_down:
            container.stop()
        raise


def _run(container: Container, command: Sequence[str]) -> None:
    """Print a command's output up to the success message: its ports are not forwarded yet."""
    is_shown = True
    for line in container.lines(command):
        if is_shown := is_shown and not line.startswith(IS_UP):
            print(line, end="", flush=True)


def _forward(container: Container, *, has_changed: bool) -> ClusterSpec:
    """Make the cluster reachable from the host, with a current kubeconfig; return it."""
    directory = container.directory
    if has_changed or not run_dir.locked_by(directory / "run"):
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
    token = dict(each.partition("=")[::2] for each in inspection["Config"]["Env"])[
        tunnel.TOKEN_VARIABLE
    ]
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
        is_ready = bool(process.stdout.read())
    process.returncode = 0  # the forwarder outlives this command
    if not is_ready:
        raise ClusterError(
            f"cannot forward the cluster's ports through {LOOPBACK}:{port}: {last_line(log)}. If"
            " this shell runs in a container itself, run `pybernetes up` on Docker's host"
        )


def stop_forwarder(directory: Path) -> None:
    """Stop the port forwarder and wait until it has released its ports."""
    if pid := run_dir.locked_by(directory / "run"):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
        with (directory / "run/lock").open() as lock:
            fcntl.flock(lock, fcntl.LOCK_SH)
