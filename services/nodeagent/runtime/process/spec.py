"""Builds the `spec.json` that describes a container to its shim."""

import os
from dataclasses import asdict
from typing import Any, Final

from pybernetes.engine.core.configuration import STANDARD_PATH
from pybernetes.engine.host import user_namespace
from pybernetes.machinery.host_restrictions import USE_FULL, Restriction, format_needs_root

from ...config import Config
from ...core.node.settings import Settings
from ..protocol import ContainerConfig, StartError
from .confinement import confinement
from .host_view import host_view
from .images import ImageRoot
from .modes import is_dispensable, rootless_mode
from .owners import can_use_real_ids

SHM: Final = "/dev/shm"
SCRATCH_BYTES: Final = 1 << 30
"""The size limit of a writable layer in memory: on the host's files, or on some file systems."""


def spec_of(
    node: Config,
    settings: Settings,
    sandbox: dict[str, Any],
    config: ContainerConfig,
    image: ImageRoot | None,
    target_pid: int | None,
    restriction: Restriction | None,
    tracing: dict[str, Any] | None = None,
) -> dict[str, Any]:
    """Return the spec without its cgroup fields. Raises StartError if unsupported."""
    if not config.command and image is None:
        raise StartError(
            "CreateContainerError",
            "this node runs containers on the host's file system, so no image provides a command:"
            f" set `command` of container {config.name}, or use images: {USE_FULL}",
        )
    mode = "root"
    if node.node_ip.startswith("127."):
        has_network = sandbox["netns"] or (tracing and tracing["pod_ip"])
        own_root = bool(image or has_network)  # for the cluster's resolv.conf
        mode = rootless_mode(config, restriction, has_own_root=own_root, can_trace=bool(tracing))
    if mode == "user" and sandbox.get("host_pid"):
        raise StartError("CreateContainerError", format_needs_root("hostPID"))
    mounts = config.mounts
    if mode == "plain":
        mounts = [each for each in mounts if not is_dispensable(each)]
    texts = {"/etc/resolv.conf": "resolv_conf", "/etc/hosts": "hosts"}
    files = {path: str(sandbox[key]) for path, key in texts.items() if sandbox[key]}
    env = {**_environment(mode, sandbox, config), **config.env}
    return {
        "mode": "plain" if mode == "traced" else mode,
        **({"traced": True, **tracing} if tracing and mode == "traced" else {}),
        "image": config.image,
        "argv": [*config.command, *config.args],
        "env": env,
        "working_dir": config.working_dir,
        "hostname": sandbox["hostname"],
        "netns": sandbox["netns"],
        **({} if image or mode == "traced" else host_view(node, config, mode, env["PATH"])),
        "scratch_bytes": SCRATCH_BYTES,
        "files": {**files, "/etc/hostname": f"{sandbox['hostname']}\n"},
        "mounts": [asdict(mount) for mount in mounts],
        "uid": config.user,
        "gid": config.group,
        "groups": list(config.groups),
        "strict_groups": config.strict_groups,
        "runs_once": config.runs_once,
        "tty": config.tty,
        "stdin": config.stdin,
        "stdin_once": config.stdin_once,
        "target_pid": target_pid,
        **{key: sandbox.get(key) for key in ("etc", "ipcns", "userns", "host_ipc", "host_pid")},
        "cluster_userns": sandbox.get("cluster_userns"),
        "inside_userns": user_namespace.is_inside(),
        "real_ids": user_namespace.is_inside() and can_use_real_ids(mounts),
        "first_user": sandbox.get("first_user", 0),
        "shm": SHM if sandbox.get("host_ipc") else sandbox.get("shm"),
        "pidns": f"/proc/{pause['first']}/ns/pid" if (pause := sandbox.get("pause")) else None,
        "log_bytes_max": settings.container_log_max_size,
        "log_files_max": settings.container_log_max_files,
        "log_link": str(config.log_link or ""),
        "stop_signal": config.stop_signal,
        "oom_score": config.oom_score,
        "devices": dict(config.devices),
        **confinement(node, sandbox, config, image.user if image else ""),
        **(image.spec(config, str(sandbox["hostname"])) if image else {}),
    }


def _environment(mode: str, sandbox: dict[str, Any], config: ContainerConfig) -> dict[str, str]:
    """Return the defaults of a container's environment."""
    is_switched = mode == "plain" and config.user not in (None, os.getuid())
    home = "/" if is_switched else os.environ.get("HOME", "/")
    return {
        "PATH": f"{STANDARD_PATH}:{os.environ.get('PATH', '')}".rstrip(":"),
        "HOME": "/root" if mode == "root" else home,
        "HOSTNAME": str(sandbox["hostname"]),
        **({"TERM": "xterm"} if config.tty else {}),
    }
