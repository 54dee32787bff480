"""The Docker runtime.

Labels record ownership, so a restarted agent finds its containers. All node agents of a cluster
share one Docker network, and each allocates addresses from its own /24.
"""

import asyncio
import socket
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import aiohttp
import orjson

from pybernetes.component.clock import Clock, SystemClock
from pybernetes.logs import get_logger
from pybernetes.uninterrupted import finish, in_thread

from ...config import Config
from ...core.node.settings import Settings
from ...core.pods.observed import Handler, Image, Limits, Observed, Sandbox
from ...core.resources.storage import DiskUsage, Storage
from ...host import log_links
from ...host.disks import files_usage
from .. import engine_mark
from ..container_process import with_verified_pid
from ..detect import START_TIMEOUT_S, detect_runtime
from ..process import network
from ..protocol import (
    KEPT_RUNS,
    ContainerConfig,
    ContainerRuntime,
    EmitEvent,
    EndPods,
    LogLine,
    OnChange,
    SandboxConfig,
    StartError,
    discard_event,
    group_runs,
    remove_pods,
)
from ..pulling import Pulls, warn_of_architecture
from ..refusals import refuse_apparmor, refuse_root, seccomp_text
from ..sandbox_files import SandboxFiles
from .containers import DockerContainers
from .detection import require_engine
from .engine import (
    CONFLICT,
    NOT_FOUND,
    DockerError,
    address_of,
    api_version,
    connect,
    ensure_network,
    remove_network,
)
from .images import DockerImages
from .logs import LogParser
from .sandboxes import DockerSandboxes, is_sandbox
from .sessions import DETACH_KEYS, DockerAttach, DockerExec
from .trees import (
    ATTEMPT,
    NAME,
    NANOS_PER_MILLI,
    POD,
    container_tree,
    labels_of,
    limits_of,
    log_config,
    node_labels,
    pairs,
    run_of,
    ulimits,
)

RECONNECT_S = 0.5
STOP_MARGIN_S = 10.0
"""How long to wait for the engine to report a container's exit after SIGKILL."""
RECURSIVE_READ_ONLY_SINCE = 25
"""The first engine version that supports recursive read-only mounts."""
OUTAGE_FIX = "start Docker; the node is NotReady until then"

log = get_logger("docker-runtime")


class DockerRuntime(ContainerRuntime):
    """Runs one node's sandboxes and containers in a Docker engine."""

    name = "docker"

    def __init__(self, config: Config, clock: Clock, settings: Settings | None = None) -> None:
        self._node_config = config
        self._settings = settings or Settings()
        self._clock = clock
        self._docker = connect()
        self._images = DockerImages(self._docker, config.image_dir or config.data_dir / "images")
        self._pulls = Pulls(
            config.docker_login,
            ignored_mirrors=config.registry_mirrors,
            keeps_local_images=config.keeps_local_images,
        )
        self._files = SandboxFiles(config.data_dir / "docker")
        self._containers = DockerContainers(config, self._docker)
        self._sandboxes = DockerSandboxes(config, self._containers, self._files)
        self._on_change: OnChange = lambda _uid: None

    @staticmethod
    async def is_available() -> bool:
        """Return whether a usable engine responds."""
        return (await detect_runtime()).runtime == "docker"

    async def start(self, on_change: OnChange) -> None:
        """Create the network and the pause image if they are missing. Raises UnusableEngine."""
        self._on_change = on_change
        version, engine_info = await require_engine(self._docker, START_TIMEOUT_S)
        self._docker.api_version = api_version(version)
        self.version = str(engine_info["ServerVersion"])
        # An option looks like `name=seccomp,profile=builtin`.
        security_features = {
            option.partition(",")[0] for option in engine_info["SecurityOptions"] or ()
        }
        has_userns = "name=userns" in security_features
        handler_names = ("", *sorted(engine_info["Runtimes"]))  # "" is the default handler
        major = int(self.version.partition(".")[0])
        has_recursive_read_only = major >= RECURSIVE_READ_ONLY_SINCE
        self.handlers = tuple(
            Handler(
                name, recursive_read_only_mounts=has_recursive_read_only, user_namespaces=has_userns
            )
            for name in handler_names
        )
        self.uses_pod_cgroups = engine_info["CgroupDriver"] == "cgroupfs"
        self._sandboxes.accepts_cgroup_parent = self.uses_pod_cgroups
        self._sandboxes.has_userns = has_userns
        self._sandboxes.has_selinux = "name=selinux" in security_features
        directory = Path(engine_info["DockerRootDir"])
        # The engine may be on another host, where its directory of images and logs is out of reach.
        self.folder = directory if await in_thread(directory.is_dir) else None
        await ensure_network(self._docker, self._node_config, major)
        node_address = network.with_prefix_of(
            self._node_config.node_ip, self._node_config.cluster_cidr
        )
        await in_thread(network.ensure_bridge, self._node_config.bridge, node_address)
        engine = engine_mark.Engine(engine_mark.DOCKER, address_of(self._docker))
        await in_thread(engine_mark.write, self._node_config.bridge, engine)
        await self._images.ensure_pause()

    async def run_events(self) -> None:
        """Watch the engine's events until cancelled, reconnecting after restarts."""
        while True:
            try:
                await self._follow_events()
            except (DockerError, aiohttp.ClientError, OSError) as error:
                if not self.fault:  # once per outage, during which the error changes
                    log.warning("Docker event stream interrupted", why=str(error), fix=OUTAGE_FIX)
                self.fault = f"container runtime is down: {error}"
            await asyncio.sleep(RECONNECT_S)

    async def _follow_events(self) -> None:
        """Report changes until the stream ends; every pod is reported once at the start."""
        filters = {"label": pairs(node_labels(self._node_config)), "type": ["container"]}
        query = self._docker._query("events", params={"filters": orjson.dumps(filters).decode()})
        async with query as response, response:  # the query does not close its response
            if self.fault:
                log.info("Docker event stream resumed")
            self.fault = ""
            # Forget the engine's cached default ulimits, which its restart may have changed.
            self._sandboxes.default_limits = ""
            for uid in await self.pods():
                self._on_change(uid)
            async for line in response.content:
                event = orjson.loads(line)
                uid = event.get("Actor", {}).get("Attributes", {}).get(POD)
                if uid and event.get("Action") in ("start", "die", "oom"):
                    self._on_change(uid)

    async def close(self) -> None:
        await self._docker.close()

    async def pods(self) -> set[str]:
        uids = {entry["Labels"][POD] for entry in await self._containers.list({})}
        return uids | self._files.pods()

    async def inspect(self, uid: str) -> Observed:
        sandbox: Sandbox | None = None
        runs = []
        for entry in await self._containers.list({POD: uid}):
            if is_sandbox(entry):
                sandbox = sandbox or await self._sandboxes.observe(uid, entry)
                continue
            try:
                details = await self._containers.show(entry["Id"])
                # A container that was only created is no run, unless its start has failed.
                if details["State"]["Status"] != "created" or details["State"].get("Error"):
                    run = run_of(details, await self._images.status_image_id(details["Image"]))
                    runs.append(with_verified_pid(run, entry["Id"]))
            except DockerError as error:
                if error.status != NOT_FOUND:
                    raise  # leaving the run out would get the container started again
        return Observed(sandbox, group_runs(runs))

    async def create_sandbox(self, config: SandboxConfig) -> None:
        """Start the pause container, first stopping the containers of a dead sandbox."""
        containers = await self._containers.list({POD: config.uid})
        old_sandboxes = [entry for entry in containers if is_sandbox(entry)]
        for entry in old_sandboxes:
            if await self._sandboxes.observe(config.uid, entry):
                return  # this sandbox still runs, and its network is set up
        for name in {entry["Labels"][NAME] for entry in containers if not is_sandbox(entry)}:
            await self.stop_container(config.uid, name, grace_s=0)
        await self._images.ensure_pause()  # unused images may have been pruned
        await self._sandboxes.create(config, old_sandboxes)

    async def start_container(
        self, uid: str, config: ContainerConfig, emit: EmitEvent = discard_event
    ) -> None:
        pod = self._files.load(uid)
        refuse_apparmor(config)
        seccomp = seccomp_text(self._node_config, config.security.seccomp)
        image = await self._pulls.ensure(self._images, config, emit)
        warn_of_architecture(config.image, image.architecture, emit)
        refuse_root(pod, config, image.user)
        await self._remove_old_runs(uid, config)
        docker_name = f"{self._node_config.node_name}-{uid}-{config.name}-{config.attempt}"
        try:
            mounts = self._files.mounts(uid, config)
            tree = container_tree(
                node=self._node_config,
                pod=pod,
                config=config,
                mounts=mounts,
                image_user=image.user,
                seccomp=seccomp,
                has_selinux=self._sandboxes.has_selinux,
            )
            tree["HostConfig"]["Ulimits"] = ulimits(await self._sandboxes.process_limits(uid))
            tree["HostConfig"]["LogConfig"] = log_config(self._settings)
            if config.target:  # an ephemeral container joins its target's PID namespace
                target = await self._containers.running_id(uid, config.target)
                tree["HostConfig"]["PidMode"] = f"container:{target}"
            await finish(self._create_and_link_log(tree, docker_name, config.log_link))
        except DockerError as error:  # a container that failed to start stays, with the error
            raise StartError("RunContainerError", error.message) from error

    async def _create_and_link_log(
        self, tree: Mapping[str, Any], name: str, log_link: Path | None
    ) -> None:
        """Create and start a container, and link `log_link` to its log file for log collectors."""
        container_id = await self._containers.create(tree, name)
        if log_link and self.folder:  # a symlink, as with cri-dockerd: the file is the engine's
            await in_thread(log_links.add, log_link, container_id)
            file = self.folder / "containers" / container_id / f"{container_id}-json.log"
            await in_thread(log_links.renew, log_link, file, symbolic=True)

    async def pull(self, config: ContainerConfig, emit: EmitEvent) -> None:
        await self._pulls.ensure(self._images, config, emit)

    async def has_image(self, name: str) -> bool:
        return await self._images.find_image(name) is not None

    async def stop_container(self, uid: str, name: str, grace_s: float) -> None:
        for entry in await self._containers.list({POD: uid, NAME: name}):
            if entry["State"] not in ("running", "paused", "restarting"):
                continue
            container = self._docker.containers.container(entry["Id"])
            with suppress(DockerError):  # already exited or removed
                if grace_s > 0:
                    stop_signal = (await container.show())["Config"].get("StopSignal")
                    await container.kill(signal=stop_signal or "SIGTERM")
                    with suppress(TimeoutError):
                        async with asyncio.timeout(grace_s):
                            await container.wait()
                            continue  # it has exited within the grace period
                await container.kill(signal="SIGKILL")
                async with asyncio.timeout(STOP_MARGIN_S):
                    await container.wait()

    async def resize_container(self, uid: str, name: str, limits: Limits) -> None:
        container_id = await self._containers.running_id(uid, name)
        tree = limits_of(limits)
        host_config = (await self._containers.show(container_id))["HostConfig"]
        if host_config["NanoCpus"]:  # NanoCpus and CpuQuota are mutually exclusive
            tree["NanoCpus"] = limits.cpu_milli * NANOS_PER_MILLI
            del tree["CpuQuota"], tree["CpuPeriod"]
        path = f"containers/{container_id}/update"
        try:
            await self._docker._query_json(path, method="POST", data=tree)
        except DockerError as error:
            raise StartError("ResizeError", error.message) from error

    async def release_network(self, uid: str) -> None:
        await self._sandboxes.remove(uid)

    async def remove_sandbox(self, uid: str) -> None:
        for entry in await self._containers.list({POD: uid}):
            await self._containers.remove(entry["Id"])
        await self._sandboxes.remove(uid)
        await in_thread(self._files.remove, uid)

    async def storage(self, uid: str) -> Mapping[str, Storage]:
        """Return each container's disk usage; logs count only if they are readable."""
        by_container = await in_thread(self._files.storage, uid)
        containers = await self._containers.list({POD: uid}, with_sizes=True)
        # Oldest run first: the logs of all runs add up, but only the newest writable layer counts.
        for entry in sorted(containers, key=lambda entry: int(entry["Labels"].get(ATTEMPT, 0))):
            if name := entry["Labels"].get(NAME):
                older_runs = by_container.get(name, Storage())
                layer = DiskUsage(entry.get("SizeRw", 0))
                directory = (self.folder or Path()) / "containers" / entry["Id"]
                logs = await in_thread(files_usage, directory.glob("*-json.log*"))
                by_container[name] = Storage(layer, older_runs.logs.plus(logs))
        return by_container

    async def images(self) -> list[Image]:
        try:
            return await self._images.list()
        except (DockerError, aiohttp.ClientError) as error:
            raise ConnectionError(str(error)) from error

    async def remove_image(self, id: str) -> None:
        await self._images.remove(id)

    async def image_layers(
        self, uid: str, config: ContainerConfig, emit: EmitEvent = discard_event
    ) -> Sequence[Path]:
        """Return an image's layers; a container that is never started pins them for the pod."""
        image = await self._pulls.ensure(self._images, config, emit)
        labels = labels_of(self._node_config, uid) | {NAME: f"{config.name}.image", ATTEMPT: "0"}
        tree: dict[str, Any] = {"Image": image.id, "Cmd": ["none"], "Labels": labels}
        docker_name = f"{self._node_config.node_name}-{uid}-{config.name}.image"
        try:
            await self._docker.containers.create(tree, name=docker_name)
        except DockerError as error:
            if error.status != CONFLICT:  # a conflict means that the container already exists
                raise StartError("CreateContainerError", error.message) from error
        return await self._images.layers(image.id, self._files.folder(uid) / "images")

    async def logs(
        self, uid: str, name: str, attempt: int, *, follow: bool, tail: int | None = None
    ) -> AsyncGenerator[LogLine]:
        for entry in await self._containers.list({POD: uid, NAME: name, ATTEMPT: str(attempt)}):
            details = await self._containers.show(entry["Id"])
            parser = LogParser(tty=details["Config"]["Tty"])
            params = {"stdout": "1", "stderr": "1", "timestamps": "1", "follow": str(int(follow))}
            params["tail"] = "all" if tail is None else str(tail)
            query = self._docker._query(f"containers/{entry['Id']}/logs", params=params)
            async with query as response, response:
                async for data in response.content.iter_any():
                    for line in parser.feed(data):
                        yield line
            for line in parser.end():
                yield line

    async def exec(
        self, uid: str, name: str, command: Sequence[str], *, tty: bool, stdin: bool
    ) -> DockerExec:
        container = self._docker.containers.container(await self._containers.running_id(uid, name))
        try:
            execution = await container.exec(
                list(command), stdin=stdin, tty=tty, detach_keys=DETACH_KEYS
            )
            session = DockerExec(execution, execution.start(detach=False), DockerError)
            await session.open()
        except DockerError as error:
            raise StartError("ExecError", error.message) from error
        return session

    async def attach(self, uid: str, name: str, *, stdin: bool) -> DockerAttach:
        container = self._docker.containers.container(await self._containers.running_id(uid, name))
        stream = container.attach(stdin=stdin, stdout=True, stderr=True, detach_keys=DETACH_KEYS)
        session = DockerAttach(container, stream, DockerError)
        try:
            await session.open()
        except DockerError as error:
            raise StartError("AttachError", error.message) from error
        return session

    async def dial(self, uid: str, port: int) -> socket.socket:
        return await self._sandboxes.dial(uid, port)

    async def _remove_old_runs(self, uid: str, config: ContainerConfig) -> None:
        """Remove all runs but the previous one, and any leftover of the new attempt."""
        containers = await self._containers.list({POD: uid, NAME: config.name})
        containers.sort(key=lambda entry: int(entry["Labels"][ATTEMPT]))
        kept_count = KEPT_RUNS - 1  # the new run counts too
        outdated = containers[:-kept_count]
        for entry in containers:
            if entry in outdated or entry["Labels"][ATTEMPT] == str(config.attempt):
                await self._containers.remove(entry["Id"])


async def cleanup(config: Config, end_pods: EndPods = remove_pods) -> None:
    """End all pods of this node, and remove the network if no container runs in it."""
    runtime = DockerRuntime(config, SystemClock())
    async with runtime._docker as docker:
        await end_pods(runtime)
        if not config.keep_address:  # with that flag, other nodes' pods still need the network
            await remove_network(docker, config.bridge)
    with suppress(OSError):  # the directory is not empty if the pods were only stopped
        (config.data_dir / "docker").rmdir()
