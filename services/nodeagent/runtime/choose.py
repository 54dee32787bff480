"""Selects a node's runtime. Docker's client takes 100 ms to import, so it loads only if used."""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from pybernetes.component.clock import Clock
from pybernetes.component.files import replace_file
from pybernetes.component.logs import get_logger

from .. import log_links
from ..cgroups.pods import PodGroups, open_groups
from ..config import Config
from ..core.node.settings import Settings
from ..node.settings import read
from ..uninterrupted import in_thread
from ..volumes import files as volumes
from .process import runtime as process
from .process.runtime import ProcessRuntime
from .protocol import ContainerRuntime

ENGINES: Final = ("/run/docker.sock", "/var/run/docker.sock", "~/.docker")
"""Where an engine listens, or where the user has said which one is meant."""
VARIABLES: Final = ("DOCKER_HOST", "DOCKER_CONTEXT", "DOCKER_CONFIG")
CHOICE: Final = "auto-runtime"
"""In the node's data directory: the boot ID, and the runtime that `auto` chose in that boot."""
BOOT_ID: Final = Path("/proc/sys/kernel/random/boot_id")

log = get_logger("runtime")


async def choose(
    config: Config, clock: Clock, settings: Settings | None = None, groups: PodGroups | None = None
) -> ContainerRuntime:
    """Return the runtime that was asked for; `auto`: Docker where an engine answers."""
    wanted = await settle(config.runtime, config.data_dir)
    if wanted != config.runtime:
        log.info("runtime chosen", runtime=wanted)
    match wanted:
        case "docker":
            from .docker.runtime import DockerRuntime

            return DockerRuntime(config, clock, settings)
        case "cri":
            from .cri.runtime import CriRuntime

            return CriRuntime(config, clock, settings)
        case "process":
            return ProcessRuntime(config, clock, groups, settings)
        case "fake":
            from .fake import FakeRuntime

            return FakeRuntime(config, clock)
    raise ValueError(f'--runtime: Unsupported value: "{config.runtime}"')


async def settle(runtime: str, data_dir: Path) -> str:
    """Return the runtime of a starting agent. `auto` keeps its choice until cleanup or a reboot.

    Another runtime would not see the node's containers, and would start its pods a second time.
    """
    if runtime != "auto":
        return runtime
    file, boot = data_dir / CHOICE, BOOT_ID.read_text().strip()
    with suppress(FileNotFoundError):
        chosen_in, _, chosen = file.read_text().partition(" ")
        if chosen_in == boot:
            return chosen
    chosen = await resolve(runtime)
    try:
        await in_thread(replace_file, file, f"{boot} {chosen}".encode(), fsync=False)
    except OSError as error:  # a node must start on a full disk, to evict pods
        log.warning("cannot save the chosen runtime", why=str(error))
    return chosen


async def resolve(runtime: str) -> str:
    """Return the name of a runtime; what `auto` means here and now."""
    if runtime != "auto":
        return runtime
    return "docker" if await _docker_answers() else "process"


async def cleanup(config: Config, clock: Clock) -> None:
    """End and remove all that this node runs, whichever runtime ran it."""
    if (config.data_dir / "pods").is_dir():
        await process.cleanup(config, clock)
    if config.runtime in ("auto", "docker") and await _docker_answers():
        from .docker import runtime as docker

        await docker.cleanup(config)
    if config.runtime == "cri" or (config.data_dir / "cri").is_dir():
        from .cri import runtime as cri

        await cri.cleanup(config, clock)
    await in_thread(open_groups(config, read(config.config)).remove_all)
    await in_thread(volumes.remove_all, config.data_dir)
    await in_thread(log_links.remove_all, config.data_dir)
    (config.data_dir / CHOICE).unlink(missing_ok=True)


async def _docker_answers() -> bool:
    """Say whether an engine answers; nothing is loaded where there cannot be one."""
    if not _may_have_docker():
        return False
    from .docker.runtime import DockerRuntime

    return await DockerRuntime.answers()


def _may_have_docker() -> bool:
    is_named = any(os.environ.get(each) for each in VARIABLES)
    return is_named or any(Path(each).expanduser().exists() for each in ENGINES)
