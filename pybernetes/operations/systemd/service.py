"""Starts and stops the supervisor of an installed cluster through systemd.

A cluster is "installed" if `pybernetes install` has given it a systemd unit, which is called "the
service" here. A `directory` is always the cluster's data directory.

systemd may restart a killed supervisor at any time. So the service takes the `directory_lock`, as
the commands do.
"""

import math
import os
import socket
import stat
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import orjson

from pybernetes.cluster import directory_lock, launch, run_dir
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.linux.files import replace_file

from . import unit

BOOTED: Final = Path("/run/systemd/system")
"""Exists while systemd is the init system. Source: sd_booted(3)."""
UNITS: Final = Path("/etc/systemd/system")
ENVIRONMENT: Final = "systemd-environment.json"
"""The service's environment file, kept in the data directory because the unit is world-readable."""
HOST_VARIABLES: Final = (
    "PATH",
    "HOME",
    "SUDO_USER",
    "SUDO_UID",
    "XDG_STATE_HOME",
    "XDG_CACHE_HOME",
    "TMPDIR",
    "XDG_DATA_HOME",
    "PYBERNETES_IMAGE_STORE",
    "DOCKER_HOST",
    "DOCKER_CONTEXT",
    "DOCKER_CONFIG",
    "DOCKER_CERT_PATH",
    "DOCKER_TLS_VERIFY",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "http_proxy",
    "https_proxy",
    "no_proxy",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
)
"""The variables that the cluster's components read besides their PYBERNETES_* settings."""

_notify_sockets: list[str] = []
"""The address of systemd's notification socket, until `notify_started` has used it."""


def find(directory: Path) -> Path | None:
    """Return the unit file of a data directory; None if it is not installed."""
    if os.geteuid() != 0 or not BOOTED.is_dir():
        return None
    identity_line = os.fsencode(unit.identity(directory))  # unique to this directory's unit
    files = (file for file in sorted(UNITS.glob("pybernetes*.service")) if file.is_file())
    return next((file for file in files if identity_line in file.read_bytes().splitlines()), None)


def writable_by_others(directory: Path) -> Path | None:
    """Return a directory through which a user other than root can replace this one's files."""
    for path in (directory, *directory.parents):
        if path.exists():
            file_stat = path.stat()
            # In a sticky parent, such as /tmp, users cannot rename or delete root's entries.
            is_sticky = path != directory and file_stat.st_mode & stat.S_ISVTX
            is_shared = file_stat.st_mode & (stat.S_IWGRP | stat.S_IWOTH)
            if file_stat.st_uid != 0 or (is_shared and not is_sticky):
                return path
    return None


def require_root_only(directory: Path) -> None:
    """Raise ClusterError if another user could choose what the service runs as root."""
    if unsafe := writable_by_others(directory):
        raise ClusterError(
            f"{unsafe} must be owned by root and writable only by root, because the service runs"
            f" as root with the settings in {directory}; change that, or use a --data-dir such as"
            " /var/lib/pybernetes"
        )


def before_up(directory: Path, owner: int | None) -> None:
    """If the cluster is installed, put its supervisor under systemd.

    `owner` is the PID of `up --owner`, whose exit would stop the cluster. An installed cluster
    cannot have one. Raises ClusterError.
    """
    if (unit_file := find(directory)) is None:
        return
    if owner is not None:
        raise ClusterError(
            f"--owner: {unit_file.name} runs this cluster; see `pybernetes uninstall`"
        )
    require_root_only(directory)
    # The service cannot be started if this process holds the directory's lock already, because it
    # would wait for that lock.
    if (
        not directory_lock.is_held(directory)
        and run_dir.supervisor_pid(directory / "run") is not None
    ):
        systemctl("start", unit_file.name)  # no effect if it is active


def start(spec: ClusterSpec, unit_file: Path) -> int:
    """Let systemd start a supervisor with this Python and environment; return its pid.

    Raises ClusterError, OSError.
    """
    variables = host_variables({**saved_environment(spec.data_dir), **os.environ})
    save_environment(spec.data_dir, {**variables, **launch.settings_of(os.environ)})
    write_unit(spec.data_dir, unit_file)
    return restart(spec, unit_file)


def restart(spec: ClusterSpec, unit_file: Path) -> int:
    """Enable the service and start or replace its supervisor; return the pid."""
    systemctl("enable", unit_file.name)
    directory_lock.release(spec.data_dir)  # the service takes the lock when it starts
    try:
        systemctl("restart", unit_file.name)  # unlike `start`, it does not wait for RestartSec
    except ClusterError as error:
        raise ClusterError(f"{error}\nLog: journalctl -u {unit_file.name}") from error
    if (pid := run_dir.supervisor_pid(spec.run)) is None:
        raise ClusterError(f"the supervisor has exited; see {spec.logs / 'supervisor.log'}")
    return pid


def stop(directory: Path) -> bool:
    """Stop the service until the next `up`, also across reboots; return whether there is one."""
    if (unit_file := find(directory)) is not None:
        systemctl("disable", "--now", unit_file.name)
    return unit_file is not None


def remove(directory: Path) -> None:
    """Stop the service and delete its unit, if there is one. Raises ClusterError, OSError."""
    if (unit_file := find(directory)) is not None:
        stop(directory)
        # Unlike a plain name, a pattern causes no error if the unit is not loaded.
        systemctl("reset-failed", "--", f"{unit_file.name}*")
        unit_file.unlink()
        systemctl("daemon-reload")
        (directory / ENVIRONMENT).unlink(missing_ok=True)


def write_unit(directory: Path, unit_file: Path) -> None:
    """Create or update a unit, and let systemd read it. Raises ClusterError, OSError."""
    content = unit.format_unit(sys.executable, directory).encode()
    if not unit_file.exists() or unit_file.read_bytes() != content:
        replace_file(unit_file, content, 0o644)
        systemctl("daemon-reload")


def host_variables(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the HOST_VARIABLES that are set."""
    return {name: environ[name] for name in HOST_VARIABLES if name in environ}


def saved_environment(directory: Path) -> dict[str, str]:
    """Return the variables of the service. Raises ClusterError."""
    file = directory / ENVIRONMENT
    try:
        return dict(orjson.loads(file.read_bytes()))
    except FileNotFoundError:
        return {}
    except (ValueError, TypeError) as error:
        raise ClusterError(f"{file} is damaged; run `pybernetes install` again") from error


def save_environment(directory: Path, variables: Mapping[str, str]) -> None:
    """Save the variables of the service. Raises OSError."""
    content = orjson.dumps(variables, option=orjson.OPT_SORT_KEYS | orjson.OPT_INDENT_2)
    file = directory / ENVIRONMENT
    if not file.exists() or file.read_bytes() != content:  # so that `up` works on a full disk
        replace_file(file, content)


def enter(directory: Path) -> None:
    """In the service's process: wait for the lock, then load the saved environment.

    Raises ClusterError.
    """
    require_root_only(directory)
    if address := os.environ.pop("NOTIFY_SOCKET", ""):
        # A leading "@" stands for the zero byte that starts the name of an abstract socket.
        _notify_sockets.append("\0" + address[1:] if address.startswith("@") else address)
    directory_lock.acquire(directory, wait_s=math.inf)  # systemd has its own timeout
    os.environ.update(saved_environment(directory))


def notify_started() -> None:
    """In the service's process: notify systemd that the supervisor is running."""
    while _notify_sockets:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notifier:
            notifier.sendto(b"READY=1", _notify_sockets.pop())


def systemctl(*arguments: str) -> None:
    """Run systemctl. Raises ClusterError with its message."""
    import subprocess

    result = subprocess.run(
        ["systemctl", *arguments], capture_output=True, errors="replace", check=False
    )
    if result.returncode != 0:
        raise ClusterError(f"systemctl {' '.join(arguments)}: {result.stderr.strip()}")
