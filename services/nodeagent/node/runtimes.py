"""Creates a node's container runtime, and carries out `--cleanup` and `--stop-pods`.

Most runtimes are imported only when they are used: Docker's client takes 100 ms to import.
"""

from functools import partial
from pathlib import Path

from pybernetes.component.clock import Clock
from pybernetes.linux import IS_LINUX
from pybernetes.logs import get_logger
from pybernetes.uninterrupted import in_thread

from ..cgroups.pods import PodGroups, open_groups
from ..config import Config
from ..core.node.settings import Settings
from ..host import log_links
from ..runtime.choice import recorded_runtime
from ..runtime.detect import START_TIMEOUT_S, auto_choice, detect_runtime
from ..runtime.protocol import ContainerRuntime, EndPods, remove_pods
from ..volumes import files as volumes
from .settings import read_settings
from .stopping import frozen_processes, stop_pods

# This runtime is imported eagerly, so that the cluster's supervisor process preloads it.
if IS_LINUX:
    from ..runtime.process import runtime as process

log = get_logger("runtime")


async def create_runtime(
    config: Config, clock: Clock, settings: Settings | None = None, groups: PodGroups | None = None
) -> ContainerRuntime:
    """Create the configured runtime, resolving `auto`."""
    name = config.runtime
    if name == "auto":
        choice = await auto_choice(_image_store(config))
        name = choice.runtime
        log.info("runtime chosen", runtime=name, why=choice.reason)
    match name:
        case "docker":
            from ..runtime.docker.runtime import DockerRuntime

            return DockerRuntime(config, clock, settings)
        case "cri":
            from ..runtime.cri.runtime import CriRuntime

            return CriRuntime(config, clock, settings)
        case "process":
            return process.ProcessRuntime(config, clock, groups, settings)
        case "fake":
            from ..runtime.fake import FakeRuntime

            return FakeRuntime(config, clock)
    raise ValueError(f'--runtime: Unsupported value: "{config.runtime}"')


async def cleanup(config: Config, clock: Clock) -> None:
    """Kill and remove all pods of this node."""
    await _end_pods(config, clock, remove_pods)
    await in_thread(volumes.remove_all, config.data_dir)
    await in_thread(log_links.remove_all, config.data_dir)


async def power_off(config: Config, clock: Clock) -> None:
    """Carry out `--stop-pods`: stop all pods of this node, but keep their records and files."""
    await _end_pods(config, clock, partial(stop_pods, config.data_dir))
    await in_thread(volumes.unmount_all, config.data_dir)


async def _end_pods(config: Config, clock: Clock, end_pods: EndPods) -> None:
    """End the pods in every runtime that the node has used; remove their network and cgroups.

    `end_pods` either removes or only stops the pods of one runtime. A runtime that was used has
    left a subdirectory in the data directory; the process runtime's is `pods`.
    """
    frozen_processes(config.data_dir).resume()  # a frozen container would never exit
    if (config.data_dir / "pods").is_dir():
        await process.cleanup(config, clock, end_pods)
    if await _needs_docker_cleanup(config):
        from ..runtime.docker import runtime as docker

        await docker.cleanup(config, end_pods)
    if config.runtime == "cri" or (config.data_dir / "cri").is_dir():
        from ..runtime.cri import runtime as cri

        await cri.cleanup(config, clock, end_pods)
    cgroups = open_groups(config, read_settings(config.config, config.waits))
    await in_thread(cgroups.remove_all)


async def _needs_docker_cleanup(config: Config) -> bool:
    """Return whether a reachable Docker engine may have containers of this node."""
    if (config.data_dir / "docker").is_dir():  # the node has run pods in Docker
        return (await detect_runtime(START_TIMEOUT_S)).engine_answered
    # The runtime that `auto` has chosen for the cluster is recorded in the image store.
    recorded = recorded_runtime(_image_store(config)) if config.runtime == "auto" else None
    runtime = recorded.runtime if recorded else config.runtime
    if runtime not in ("auto", "docker"):
        return False
    # An engine that `auto` would not pick, such as a remote one, is left alone. It may run another
    # cluster whose data directory has the same path, and whose containers therefore have our
    # labels.
    return (await detect_runtime(START_TIMEOUT_S)).runtime == "docker"


def _image_store(config: Config) -> Path:
    return config.image_dir or config.data_dir / "images"
