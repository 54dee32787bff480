"""Describes a pod's container to the engine."""

import os
from typing import Any, Final

from pybernetes.engine.host import user_namespace
from pybernetes.engine.spec import STANDARD_PATH, Mode, Mount, Spec
from pybernetes.engine.stopping import number_of
from pybernetes.machinery.host_restrictions import USE_FULL, format_needs_root

from ...config import Config
from ...core.node.settings import Settings
from ..protocol import ContainerConfig, StartError
from .confinement import confined
from .host_view import on_host
from .images import ImageRoot
from .modes import is_dispensable
from .owners import can_use_real_ids

SHM: Final = "/dev/shm"


def spec_of(
    mode: Mode,
    node: Config,
    settings: Settings,
    sandbox: dict[str, Any],
    config: ContainerConfig,
    image: ImageRoot | None,
) -> Spec:
    """Return what follows from a container and its sandbox. Raises StartError if unsupported."""
    if mode.is_rootless and sandbox.get("host_pid"):
        raise StartError("CreateContainerError", format_needs_root("hostPID"))
    mounts = [each for each in config.mounts if mode.has_mounts or not is_dispensable(each)]
    texts = {"/etc/resolv.conf": "resolv_conf", "/etc/hosts": "hosts"}
    files = {path: str(sandbox[key]) for path, key in texts.items() if sandbox[key]}
    spec = Spec(
        mode,
        labels={"image": config.image},
        env={"HOSTNAME": sandbox["hostname"], **({"TERM": "xterm"} if config.tty else {})},
        working_dir=config.working_dir,
        tty=config.tty,
        stdin=config.stdin,
        stdin_once=config.stdin_once,
        stop_signal=config.stop_signal,
        runs_once=config.runs_once,
        uid=config.user,
        gid=config.group,
        groups=config.groups,
        strict_groups=config.strict_groups,
        real_ids=user_namespace.is_inside() and can_use_real_ids(mounts),
        mounts=[Mount(*(getattr(each, name) for name in Mount._fields)) for each in mounts],
        files={**files, "/etc/hostname": f"{sandbox['hostname']}\n"},
        etc=sandbox.get("etc", {}),
        shm=SHM if sandbox.get("host_ipc") else sandbox.get("shm", ""),
        devices={**config.devices},
        hostname=sandbox["hostname"],
        netns=sandbox["netns"] or "",
        ipcns=sandbox.get("ipcns", ""),
        pidns=f"/proc/{pause['first']}/ns/pid" if (pause := sandbox.get("pause")) else "",
        host_ipc=sandbox.get("host_ipc", False),
        host_pid=sandbox.get("host_pid", False),
        userns=sandbox.get("userns", ""),
        first_user=sandbox.get("first_user", 0),
        cluster_userns=sandbox.get("cluster_userns", ""),
        inside_userns=user_namespace.is_inside(),
        oom_score=config.oom_score,
        log_bytes_max=settings.container_log_max_size,
        log_files_max=settings.container_log_max_files,
        log_link=str(config.log_link or ""),
    )
    spec = image.apply(spec, config) if image else _without_image(spec, node, config)
    try:
        number_of(spec.stop_signal)
    except ValueError as error:
        raise StartError("CreateContainerError", str(error)) from error
    return confined(spec, node, sandbox, config)


def _without_image(spec: Spec, node: Config, config: ContainerConfig) -> Spec:
    if not config.command:
        raise StartError(
            "CreateContainerError",
            "this node runs containers on the host's file system, so no image provides a command:"
            f" set `command` of container {config.name}, or use images: {USE_FULL}",
        )
    is_switched = not spec.mode.has_mounts and config.user not in (None, os.getuid())
    home = "/" if is_switched else os.environ.get("HOME", "/")
    defaults = {
        "PATH": f"{STANDARD_PATH}:{os.environ.get('PATH', '')}".rstrip(":"),
        "HOME": "/root" if spec.mode.is_host_root else home,
    }
    argv = [*config.command, *config.args]
    spec = spec._replace(argv=argv, env={**defaults, **spec.env, **config.env})
    return spec if spec.mode.is_traced else on_host(spec, node, config)
