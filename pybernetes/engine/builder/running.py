"""Runs the command of a RUN instruction in a container, and leaves its changes as a layer.

`changes.py` says where those changes are found.
"""

import asyncio
import os
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

from pybernetes.linux import capabilities, landlock, mounting
from pybernetes.linux.files import read_if_present
from pybernetes.linux.pids import wait_until_gone
from pybernetes.uninterrupted import finish, in_thread

from .. import spec
from ..container import Container
from ..host.container_profiles import default_profile
from ..images.file_trees import image_tree
from ..logs import CHUNK_BYTES, POLL_S, LogReader
from ..shim.namespaced.overlays import overlay_options
from ..stopping import stop
from .changes import new_mount_points, reduce_to_layer
from .core.mounts import RunMount
from .core.steps import Run
from .progress import Progress
from .run_mounts import HOSTNAME, MountSources
from .workspace import Request, Workspace

DOCKER_CAPABILITIES = (
    capabilities.CHOWN,
    capabilities.DAC_OVERRIDE,
    capabilities.FOWNER,
    capabilities.FSETID,
    capabilities.KILL,
    capabilities.SETGID,
    capabilities.SETUID,
    capabilities.SETPCAP,
    capabilities.NET_BIND_SERVICE,
    capabilities.NET_RAW,
    capabilities.SYS_CHROOT,
    capabilities.MKNOD,
    capabilities.AUDIT_WRITE,
    capabilities.SETFCAP,
)
_LOWER_CASE_PROXIES = ("http_proxy", "https_proxy", "ftp_proxy", "all_proxy", "no_proxy")
PROXY_VARIABLES = (*_LOWER_CASE_PROXIES, *map(str.upper, _LOWER_CASE_PROXIES))
"""The variables that RUN gets without ARG, and that are in no cache key."""


@contextmanager
def fit_for_overlay(directory: Path, mode: spec.Mode) -> Iterator[None]:
    """Make an empty directory usable for an overlay's upper directory during a `with` block.

    If its own file system does not support that, a tmpfs is mounted over it.
    """
    if mode.is_traced or _can_hold_upper_layer(directory, mode):
        yield
        return
    mounting.mount("tmpfs", directory, "tmpfs", mounting.MS.NOSUID, "mode=700")
    try:
        yield
    finally:
        mounting.unmount(directory)


def _can_hold_upper_layer(directory: Path, mode: spec.Mode) -> bool:
    """Return whether a trial overlay can be mounted with its upper directory in `directory`."""
    lower = tempfile.mkdtemp(dir=directory)
    upper = tempfile.mkdtemp(dir=directory)
    work = tempfile.mkdtemp(dir=directory)
    options = overlay_options(spec.Spec(mode))
    try:
        mounting.mount_overlay([lower], lower, 0, options, upperdir=upper, workdir=work)
    except OSError:  # as on overlayfs, or on an older ZFS
        return False
    mounting.unmount(lower)
    return True


async def run_step(
    workspace: Workspace,
    step: Run,
    *,
    layers: Sequence[Path],
    directory: Path,
    bind_copies: Mapping[RunMount, Path],
) -> Path:
    """Run a RUN instruction on the image's `layers`, and return the directory with its changes.

    All files of the step are created in `directory`. `bind_copies` has the source directory of each
    `--mount=type=bind`. Raises ValueError, OSError and StartError.
    """
    mode = workspace.mode
    image = image_tree(layers, workspace.store.owners)
    restriction = workspace.store.owners.traced_because
    if restriction and not landlock.is_available():
        workspace.progress.show_once(
            "warning: RUN is not isolated from your files, because the kernel lacks Landlock"
            f" and {restriction.cause}"
        )
    with ExitStack() as cleanup:
        sources = MountSources(workspace, directory, cleanup)
        mounts = await sources.create(step, bind_copies)
        # Mount points that the image lacks are no changes by the command, and are removed below.
        added_mount_points = new_mount_points([mount.target for mount in mounts], image)
        container_spec = spec.Spec(
            mode,
            argv=step.argv,
            env=_environment(step, workspace.request),
            working_dir=step.working_dir,
            user=step.user,
            builder=os.getpid(),
            layers=[str(layer) for layer in layers],
            mounts=mounts,
            shm=str(sources.create_tmpfs()) if mode.is_traced else "",
            hostname=HOSTNAME,
            real_ids=mode.is_rootless,
            inside_userns=mode.is_rootless,
            capabilities=DOCKER_CAPABILITIES,
            apparmor=await in_thread(default_profile) if mode.has_namespaces else "",
        )
        container = await finish(workspace.engine.create(directory / "container", container_spec))
        try:
            await finish(workspace.engine.start(container))
            await _show_output_until_exit(container, workspace.progress)
        finally:
            await finish(stop(container, grace_s=0))
    _require_success(container)
    changes_directory = container.path / "scratch" / ("root" if mode.is_traced else "upper")
    await in_thread(
        reduce_to_layer,
        changes_directory,
        image,
        mount_points=added_mount_points,
        is_full_copy=mode.is_traced,
    )
    return changes_directory


def _environment(step: Run, request: Request) -> dict[str, str]:
    proxy_candidates = {**os.environ, **request.build_args}
    env = {name: value for name, value in proxy_candidates.items() if name in PROXY_VARIABLES}
    env.update(step.env)
    for mount in step.mounts:
        if mount.variable:  # --mount=type=secret,env=VARIABLE
            env[mount.variable] = os.fsdecode(request.secrets.get(mount.id, b""))
    return env


async def _show_output_until_exit(container: Container, progress: Progress) -> None:
    with closing(LogReader(container.log)) as log:
        while True:
            running = container.running()  # checked before the read, so that no output is missed
            for line in log.read(bytes_max=CHUNK_BYTES if running else None):
                text = line.text.decode(errors="replace").rstrip("\r\n")
                progress.show(text.rpartition("\r")[2])  # the last state of a progress bar
            if running is None:
                return
            # The shim exits after the container.
            with suppress(TimeoutError):
                await asyncio.wait_for(wait_until_gone(running.shim), POLL_S)


def _require_success(container: Container) -> None:
    exited = container.exited()
    if exited is None:
        raise ValueError("the command's exit was not recorded; the disk may be full")
    if exited.code != 0:
        # In this file the tracer lists the features that it has refused to the command.
        refused = read_if_present(f"{container.path}/scratch/refused").splitlines()
        hints = "".join(f"; the tracer does not support {feature}" for feature in refused)
        raise ValueError(f"the command exited with code {exited.code}{hints}")
