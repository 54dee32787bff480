"""Builds the `Spec` from which `pybernetes.engine` runs a pod's container."""

import os
import socket
from collections.abc import Iterator
from typing import Final

from pybernetes.engine.host import user_namespace
from pybernetes.engine.spec import PLAIN, STANDARD_PATH, Mode, Mount, Spec
from pybernetes.engine.stopping import number_of
from pybernetes.machinery import diagnosed_messages
from pybernetes.machinery.host_restrictions import USE_IMAGES, format_needs_root

from ...config import Config
from ...core.node.settings import Settings
from ...core.pods import forgiven
from ..protocol import ContainerConfig, StartError
from .confinement import with_security
from .files import SandboxRecord
from .host_view import with_host_view
from .images import ImageRoot
from .modes import is_dispensable
from .owners import can_use_real_ids

SHM: Final = "/dev/shm"


def spec_of(
    mode: Mode,
    node: Config,
    settings: Settings,
    sandbox: SandboxRecord,
    config: ContainerConfig,
    image: ImageRoot | None,
) -> Spec:
    """Return the spec of a container in its sandbox. Raises StartError if it is unsupported."""
    if mode.is_rootless and sandbox.get("host_pid"):
        raise StartError("CreateContainerError", format_needs_root("hostPID"))
    if config.working_dir and not config.working_dir.startswith("/"):
        text = f'workingDir "{config.working_dir}": Cwd must be an absolute path'  # as runc says
        raise StartError("CreateContainerError", text)
    # A mode that cannot mount leaves out optional mounts and the ServiceAccount token.
    mounts = [mount for mount in config.mounts if mode.has_mounts or not is_dispensable(mount)]
    dns_texts = {"/etc/resolv.conf": sandbox["resolv_conf"], "/etc/hosts": sandbox["hosts"]}
    dns_files = {path: text for path, text in dns_texts.items() if text}
    # A plain process has no UTS namespace, so with hostNetwork it has the machine's name.
    has_machine_name = mode == PLAIN and sandbox.get("host_network")
    env = {"HOSTNAME": socket.gethostname() if has_machine_name else sandbox["hostname"]}
    if config.tty:
        env["TERM"] = "xterm"
    pause = sandbox.get("pause")
    spec = Spec(
        mode,
        labels={"image": config.image},
        env=env,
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
        mounts=[Mount(*(getattr(mount, name) for name in Mount._fields)) for mount in mounts],
        files={**dns_files, "/etc/hostname": f"{sandbox['hostname']}\n"},
        etc=sandbox.get("etc", {}),
        shm=SHM if sandbox.get("host_ipc") else sandbox.get("shm", ""),
        devices={**config.devices},
        hostname=sandbox["hostname"],
        netns=sandbox["netns"] or "",
        ipcns=sandbox.get("ipcns", ""),
        pidns=f"/proc/{pause['first']}/ns/pid" if pause else "",  # "first" is that process's PID
        host_ipc=sandbox.get("host_ipc", False),
        host_pid=sandbox.get("host_pid", False),
        shares_processes=sandbox.get("share_processes", False),
        userns=sandbox.get("userns", ""),
        first_user=sandbox.get("first_user", 0),
        cluster_userns=sandbox.get("cluster_userns", ""),
        inside_userns=user_namespace.is_inside(),
        oom_score=config.oom_score,
        log_bytes_max=settings.container_log_max_size,
        log_files_max=settings.container_log_max_files,
        log_link=str(config.log_link or ""),
        volumes_cover_mounts=node.image_volumes_cover_mounts and mode.has_namespaces,
    )
    spec = image.apply(spec, config) if image else _without_image(spec, node, config)
    try:
        number_of(spec.stop_signal)  # only checks that the signal exists
    except ValueError as error:
        raise StartError("CreateContainerError", str(error)) from error
    return with_security(spec, node, sandbox, config)


def forgiven_faults(spec: Spec) -> Iterator[str]:
    """Describe each VOLUME of a container's image whose files containerd would not keep."""
    if not spec.volumes_cover_mounts:
        writable = [mount.target for mount in spec.mounts if not mount.read_only]
        yield from forgiven.nested_image_volumes(spec.volumes, writable)


def _without_image(spec: Spec, node: Config, config: ContainerConfig) -> Spec:
    """Complete the spec of a container that runs on the host's file system. Raises StartError."""
    if not config.command:
        raise StartError(
            "CreateContainerError",
            "this node runs containers on the host's file system,"
            f" so {diagnosed_messages.NO_IMAGE_COMMAND}:"
            f" set `command` of container {config.name}, or use images: {USE_IMAGES}",
        )
    defaults = {"PATH": f"{STANDARD_PATH}:{os.environ.get('PATH', '')}".rstrip(":")}
    if spec.mode.has_mounts:  # otherwise the engine chooses a directory that it may write
        defaults["HOME"] = "/root" if spec.mode.is_host_root else os.environ.get("HOME", "/")
    argv = [*config.command, *config.args]
    spec = spec._replace(argv=argv, env={**defaults, **spec.env, **config.env})
    return with_host_view(spec, node, config)
