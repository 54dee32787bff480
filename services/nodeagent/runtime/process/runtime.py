"""The process runtime: runs pods on our own container engine (`pybernetes.engine`)."""

import asyncio
import os
import socket
from collections.abc import AsyncGenerator, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import asdict
from functools import partial
from hashlib import sha256
from pathlib import Path

from pybernetes.component.clock import Clock
from pybernetes.component.timers import MovableClock
from pybernetes.contracts.forgiven import FORGIVEN
from pybernetes.engine import spec as engine
from pybernetes.engine.attach import ProcessAttach, attach
from pybernetes.engine.client import (
    START_TIMEOUT_S,
    Engine,
    kill_unfinished,
    shims,
)
from pybernetes.engine.container import Container
from pybernetes.engine.exec import ProcessExec
from pybernetes.engine.host.container_files import remove as remove_tree
from pybernetes.engine.host.owner_keeping import detect_owner_keeping
from pybernetes.engine.logs import read_log
from pybernetes.engine.shim.protocol import ENTER
from pybernetes.engine.spec import Spec
from pybernetes.engine.stopping import ignores_stop_signal, stop
from pybernetes.linux import high_ports
from pybernetes.linux.rootless_network import RootlessNetwork
from pybernetes.linux.rootless_network import failure as read_holder_failure
from pybernetes.logs import get_logger
from pybernetes.machinery.host_restrictions import Restriction
from pybernetes.uninterrupted import finish, in_new_thread, in_thread

from ...cgroups.pods import PodGroups
from ...config import Config
from ...core.images.sources import NEVER
from ...core.node.settings import Settings
from ...core.pods.observed import Handler, Image, Limits, Observed
from ...core.resources.storage import Storage
from ...host import log_links
from .. import localhost
from ..protocol import (
    ContainerConfig,
    ContainerRuntime,
    EmitEvent,
    EndPods,
    LogLine,
    OnChange,
    SandboxConfig,
    StartError,
    discard_event,
    remove_pods,
)
from ..refusals import refuse_gaps
from ..sandbox_files import ETC
from . import rootless
from .apparmor import with_apparmor
from .exit_watcher import ExitWatcher
from .files import PodFiles, SandboxRecord
from .gaps import reliances_of
from .image_user import with_image_user
from .images import LocalImages
from .limits import ContainerLimits
from .modes import mode_of, require_namespaces
from .owners import adapt_owners
from .pod_namespaces import PodNamespaces, disconnect_node
from .sandbox import unsupported_reason
from .spec import forgiven_faults, spec_of

log = get_logger("process-runtime")


class ProcessRuntime(ContainerRuntime):
    """Runs one node's sandboxes and containers, with their state under `data_dir/pods`."""

    name = "process"
    version = "1"
    handlers = (
        Handler("", recursive_read_only_mounts=True, user_namespaces=True),
        Handler("process", recursive_read_only_mounts=True, user_namespaces=True),
    )
    supports_strict_groups = True

    def __init__(
        self,
        config: Config,
        clock: Clock,
        groups: PodGroups | None = None,
        settings: Settings | None = None,
    ) -> None:
        self._node_config = config
        self._settings = settings or Settings()
        self._cgroups = groups or PodGroups()
        self._clock = clock
        self._pods_dir = config.data_dir.absolute() / "pods"
        self._is_root = not config.is_rootless
        self._holder = RootlessNetwork.find(
            config.rootless_network, config.cluster_cidr, config.service_cidr
        )
        self._holder_failure = read_holder_failure(config.rootless_network)
        """Why the cluster did not get the pod network that it requested; otherwise empty."""
        self._high_ports = high_ports.of(config.rootless_network)
        """The high ports that stand in for the privileged ports of traced containers, if any."""
        self.shares_network = not self._is_root and self._holder is None
        self.owners = detect_owner_keeping()
        """Whether files get their real owners, or only records of them for the tracer."""
        self._volume_locks: dict[str, dict[str, ExitStack]] = {}
        """The layer locks of image volumes, by pod UID and volume name."""
        self._engine = Engine(self._pods_dir)
        self._limits = ContainerLimits(self._cgroups, self._engine, self._pods_dir)
        self._namespaces = PodNamespaces(config, self._engine, self._holder)
        self._node_network = self._namespaces.node_network
        self.has_node_network = self._node_network is not None
        self._images = LocalImages(config, self.owners, self._node_network)
        self._on_change: OnChange = lambda _uid: None
        self._has_reported_restriction = False
        self._exits = ExitWatcher(self._on_exit)

    async def start(self, on_change: OnChange) -> None:
        """Create the pod network, and watch the containers that are still running."""
        self._on_change = on_change
        is_first_start = not self._pods_dir.exists()
        self._pods_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
        await self._namespaces.connect_node()
        await self._images.start()
        if self._images.store.layers.is_shared:
            self.image_folder = self._images.store.layers.path
        if not is_first_start:
            # Kill the processes of any start that the previous agent left half done.
            await kill_unfinished(self._pods_dir, _pause_pids)
            await self._limits.start()
        for uid in await self.pods():
            files = PodFiles(self._pods_dir / uid)
            if self._namespaces.is_detached(files):
                await self.release_network(uid)  # `create_sandbox` later kills the containers
            for run in files.all_runs():
                self._exits.watch(uid, run)
            await self._relock_volume_layers(uid)
        self._images.tidy_in_background()

    async def _relock_volume_layers(self, uid: str) -> None:
        """Lock the layers of the image volumes that a pod got from an earlier agent.

        They are locked as recorded, because the images' names may refer to other layers by now.
        """
        for layer in PodFiles(self._pods_dir / uid).volume_layers():
            lock = await in_thread(self._images.store.lock_layer, layer)
            if lock is not None:
                # The record does not name a layer's volume, so all share the name "".
                volumes = self._volume_locks.setdefault(uid, {"": ExitStack()})
                volumes[""].callback(os.close, lock)

    async def run_events(self) -> None:
        """Keep the memory watcher running. Exits need nothing: descriptors report them."""
        await self._limits.keep_measuring()

    async def close(self) -> None:
        self._exits.close()
        self._limits.close()
        for uid in [*self._volume_locks]:
            for locks in self._volume_locks.pop(uid).values():
                locks.close()
        await self._engine.close()

    async def pods(self) -> set[str]:
        """Return the UIDs of all pods that still have a directory.

        It is created first and removed last, so a pod's interface and namespaces are always found.
        """
        return (
            {path.name for path in self._pods_dir.iterdir()} if self._pods_dir.is_dir() else set()
        )

    async def inspect(self, uid: str) -> Observed:
        self._exits.watch_pending(uid)
        observed = PodFiles(self._pods_dir / uid).observe()
        if isinstance(self._clock, MovableClock) and self._clock.offset:
            return observed.with_times(self._clock.shown_at)  # the files have the system's time
        return observed

    async def create_sandbox(self, config: SandboxConfig) -> None:
        """Create the pod's namespaces and record them. Raises StartError."""
        files = PodFiles(self._pods_dir / config.uid)
        if files.sandbox() is not None:
            return
        if message := unsupported_reason(config, has_namespaces=self._is_root):
            raise StartError("FailedCreatePodSandBox", f"Failed to create pod sandbox: {message}")
        for name in {run.path.parent.name for run in files.all_runs()}:
            await self.stop_container(config.uid, name, grace_s=0)  # their sandbox is gone
        await in_thread(files.path.mkdir, parents=True, exist_ok=True, mode=0o700)
        self._engine.prepare()  # the fork server starts during the network setup
        record = await self._namespaces.create(files, config)
        texts = (config.resolv_conf, config.hosts, f"{config.hostname}\n")
        text_by_name = dict(zip(ETC, texts, strict=True))
        record["etc"] = await in_thread(files.write_etc, text_by_name, self.owners)
        await in_thread(files.save_sandbox, {**asdict(config), **record})

    async def start_container(
        self, uid: str, config: ContainerConfig, emit: EmitEvent = discard_event
    ) -> None:
        files = PodFiles(self._pods_dir / uid)
        sandbox = files.sandbox()
        if sandbox is None:
            raise StartError("CreateContainerError", "the pod sandbox no longer exists")
        with ExitStack() as locks:
            spec = await self._prepare_spec(files, sandbox, config, locks, emit)
            spec = await self._limits.add_to_spec(spec, files, config)
            if config.log_link:  # collectors expect an id of 64 hex digits
                digest = sha256(f"{uid}/{config.name}/{config.attempt}".encode()).hexdigest()
                await in_thread(log_links.add, config.log_link, digest)
            for old in files.outdated_runs(config.name, config.attempt):
                await in_thread(remove_tree, old.path)  # its writable layer may be large
            with _convert_engine_errors("CreateContainerError"):
                path = files.run(config.name, config.attempt).path
                # If this were cancelled, the pod's removal would race with it.
                run = await finish(self._engine.create(path, spec))
            await finish(self._start_run(uid, run))
        if text := self._cgroups.not_enforced(config.limits):
            emit("LimitsNotEnforced", text)
        if config.attempt == 0:
            for text in forgiven_faults(spec):
                emit(FORGIVEN, text)
        if not spec.layers and self._node_config.images != NEVER:
            text = f'the host\'s file system, not on image "{config.image}"'
            emit("Created", f"Container created on {text}")

    async def _prepare_spec(
        self,
        files: PodFiles,
        sandbox: SandboxRecord,
        config: ContainerConfig,
        locks: ExitStack,
        emit: EmitEvent,
    ) -> Spec:
        """Choose a container's image and mode, and report their limitations. Raises StartError."""
        uid = files.path.name
        image = None
        restriction = await self._restriction()
        if restriction and not self._has_reported_restriction:
            self._has_reported_restriction = True
            log.warning("containers may read all files of this user", why=str(restriction))
        can_trace = bool(restriction) and self.shares_network and await self._engine.can_trace()
        traced_ip = self._choose_traced_ip(files, sandbox, config, emit, can_trace=can_trace)

        if self._images.is_needed(config):
            if not can_trace:
                require_namespaces("images", restriction)
            image = await self._images.root_of(config, locks, emit)
        # A pod with its own address also needs its own root, to get the cluster's resolv.conf.
        has_own_root = bool(image or sandbox["netns"] or traced_ip)
        mode = mode_of(
            self._node_config, config, restriction, has_own_root=has_own_root, can_trace=can_trace
        )
        spec = spec_of(
            mode,
            node=self._node_config,
            settings=self._settings,
            sandbox=sandbox,
            config=config,
            image=image,
        )
        spec = await with_apparmor(spec, config, emit)
        if image:
            spec = await in_thread(with_image_user, spec, self.owners)
            refuse_gaps(reliances_of(spec), self.gaps, self._node_config)
        if config.target:  # an ephemeral container joins its target's PID namespace
            target = self._require_running(uid, config.target).started()
            if target:
                spec = spec._replace(pidns=spec.pidns or f"/proc/{target.pid}/ns/pid")
        if uid in self._volume_locks:  # the shim keeps these layers locked while no agent runs
            layers = map(self._images.store.layer, files.volume_layers())
            spec = spec._replace(volume_layers=[str(layer) for layer in layers if layer.exists()])
        if mode.has_namespaces:
            spec = await adapt_owners(spec, config.mounts, self._images.store, locks)
        for reason, text in rootless.limitations(mode, sandbox, config):
            emit(reason, text)
        if mode.is_traced:
            emit("NotIsolated", f"{rootless.TRACED_WARNING}, because {restriction}")
            spec = spec._replace(labels={**spec.labels, "traced_because": str(restriction)})
        spec = spec._replace(ip=traced_ip, ports=str(files.ports))
        return spec._replace(**self._high_ports._asdict()) if self._high_ports else spec

    def _choose_traced_ip(
        self,
        files: PodFiles,
        sandbox: SandboxRecord,
        config: ContainerConfig,
        emit: EmitEvent,
        *,
        can_trace: bool,
    ) -> str:
        """Return the pod's IP if a tracer must emulate it, because the pod network has failed.

        Otherwise return "", and warn if the pod gets the host's network without asking for it.
        """
        if not self.shares_network or sandbox.get("host_network"):
            return ""
        traced_ip: str = sandbox["ip"] if can_trace and self._holder_failure else ""
        if not traced_ip:
            warning = rootless.shared_network_warning(self._holder_failure, files, config.name)
            if warning:
                emit("SharedHostNetwork", warning)
        return traced_ip

    async def _restriction(self) -> Restriction | None:
        """Return the restriction that forbids namespaces on a rootless node. Raises StartError."""
        try:
            async with asyncio.timeout(START_TIMEOUT_S):
                # Once files are set up for the tracer, the agent keeps tracing until it restarts.
                traced_because = self.owners.traced_because
                if traced_because or self._is_root:
                    return traced_because
                return await self._engine.restriction()
        except TimeoutError as error:
            raise StartError("RunContainerError", "the container did not start in time") from error

    async def _start_run(self, uid: str, run: Container) -> None:
        """Wait until a container's process runs, and watch for its exit."""
        with _convert_engine_errors("RunContainerError"):
            await self._engine.start(run)
        self._exits.add_started(uid, run)

    async def pull(self, config: ContainerConfig, emit: EmitEvent) -> None:
        await self._images.pull_early(config, emit)

    async def has_image(self, name: str) -> bool:
        anonymous = ContainerConfig(name="", attempt=0, image=name)
        return self._images.find_usable(anonymous) is not None

    async def stop_container(self, uid: str, name: str, grace_s: float) -> None:
        for run in PodFiles(self._pods_dir / uid).runs(name):
            await stop(run, grace_s)

    def ignores_stop_signal(self, uid: str, name: str) -> bool:
        runs = PodFiles(self._pods_dir / uid).runs(name)
        return not runs or ignores_stop_signal(runs[-1])

    async def resize_container(self, uid: str, name: str, limits: Limits) -> None:
        running = self._require_running(uid, name)
        await self._limits.resize_container(PodFiles(self._pods_dir / uid), running, limits)

    async def limit_pod(self, uid: str, memory_bytes: int, memory_volumes: Sequence[Path]) -> None:
        await self._limits.limit_pod(PodFiles(self._pods_dir / uid), memory_bytes, memory_volumes)

    def pod_limit_error(self, uid: str) -> str:
        return self._limits.pod_error(uid)

    async def release_network(self, uid: str) -> None:
        files = PodFiles(self._pods_dir / uid)
        await self._namespaces.remove(files, uid)
        await in_thread(files.forget_sandbox)

    async def remove_sandbox(self, uid: str) -> None:
        files = PodFiles(self._pods_dir / uid)
        for run in files.all_runs():
            await self.stop_container(uid, run.path.parent.name, grace_s=0)
            self._exits.forget(run)
        await self.release_network(uid)
        for locks in self._volume_locks.pop(uid, {}).values():
            locks.close()
        await in_thread(remove_tree, files.path)
        self._limits.forget_pod(uid)
        self._images.remove_nameless_in_background()

    async def storage(self, uid: str) -> Mapping[str, Storage]:
        """Return each container's disk usage; its writable layer may be in memory instead."""
        return await in_thread(PodFiles(self._pods_dir / uid).storage)

    async def images(self) -> list[Image]:
        return await self._images.images()

    async def remove_image(self, id: str) -> None:
        await self._images.remove(id)

    def remove_nameless_images(self) -> None:
        self._images.remove_nameless_in_background()

    async def remove_cached_layers(self) -> None:
        await self._images.remove_cached()

    async def image_layers(
        self, uid: str, config: ContainerConfig, emit: EmitEvent = discard_event
    ) -> Sequence[Path]:
        """Return an image's layers, locked until the sandbox is removed. Raises StartError."""
        if not self.owners.are_recorded:  # the tracer needs no namespaces for a volume
            require_namespaces("volumes", await self._restriction())
        with ExitStack() as locks:
            layers = await self._images.layers_of(config, locks, emit)
            PodFiles(self._pods_dir / uid).add_volume_layers(layers)
            volumes = self._volume_locks.setdefault(uid, {})
            previous = volumes.get(config.name)
            volumes[config.name] = locks.pop_all()
        if previous is not None:
            previous.close()
        return layers

    def logs(
        self, uid: str, name: str, attempt: int, *, follow: bool, tail: int | None = None
    ) -> AsyncGenerator[LogLine]:
        return read_log(PodFiles(self._pods_dir / uid).run(name, attempt), follow=follow, tail=tail)

    async def exec(
        self, uid: str, name: str, command: Sequence[str], *, tty: bool, stdin: bool
    ) -> ProcessExec:
        return await self._engine.exec(
            self._require_running(uid, name), command, tty=tty, stdin=stdin
        )

    def exec_pids(self, uids: Collection[str]) -> Collection[int]:
        wanted = set(uids)
        exec_shims = shims(self._pods_dir, ENTER)
        # The path of a run's directory contains its pod's UID.
        return [pid for pid, run_dir in exec_shims if not wanted.isdisjoint(run_dir.parts)]

    async def attach(self, uid: str, name: str, *, stdin: bool) -> ProcessAttach:
        try:
            return await attach(self._require_running(uid, name).path, stdin=stdin)
        except (FileNotFoundError, ConnectionError) as error:
            raise StartError("ContainerNotRunning", "the container is not running") from error

    async def socket_for(self, host: str) -> socket.socket | None:
        """Return a TCP socket that can reach `host`; None if any socket can. Raises OSError."""
        if self._node_network is not None:  # as the kubelet's, which runs in that network
            family = socket.AF_INET6 if ":" in host else socket.AF_INET
            return await in_new_thread(self._node_network.socket, family)
        if self._high_ports and self._high_ports.real_host(host).startswith("127."):
            return high_ports.Socket(self._high_ports)
        if self._holder is None or not self._holder.has(host):
            return None
        return (await in_new_thread(self._holder.sockets, socket.SOCK_STREAM))[0]

    async def dial(self, uid: str, port: int) -> socket.socket:
        files = PodFiles(self._pods_dir / uid)
        sandbox = files.sandbox()
        if sandbox is None:
            raise ConnectionRefusedError("the pod sandbox no longer exists")
        if sandbox["netns"] and self._holder is not None:
            create = partial(rootless.socket_inside, self._holder)
            return await localhost.dial(files.netns, port, create)
        if sandbox["netns"]:
            return await localhost.dial(Path(str(sandbox["netns"])), port)
        port_link = files.ports / str(port)  # names the address that a traced container has bound
        if port_link.is_symlink():
            host = str(port_link.readlink())
            sock = await self.socket_for(host) or socket.socket()
            return await localhost.connect_or_close(sock, host, port)
        hosts = ("127.0.0.1", "::1") if self._is_root else (str(sandbox["ip"]), "127.0.0.1")
        return await localhost.dial_first(hosts, port)

    def _require_running(self, uid: str, name: str) -> Container:
        """Return the running run of a container. Raises StartError."""
        running = [run for run in PodFiles(self._pods_dir / uid).runs(name) if run.running()]
        if not running:
            raise StartError("ContainerNotRunning", f"container {name} is not running")
        return running[-1]

    def _on_exit(self, uid: str) -> None:
        self._images.remove_nameless_in_background()
        self._on_change(uid)


@contextmanager
def _convert_engine_errors(reason: str) -> Iterator[None]:
    """Give an error of the engine the reason that kubectl shows."""
    try:
        yield
    except engine.StartError as error:
        raise StartError(reason, str(error)) from error


def _pause_pids(pod_dir: Path) -> tuple[int, ...]:
    return PodFiles(pod_dir).pause_pids()


async def cleanup(config: Config, clock: Clock, end_pods: EndPods = remove_pods) -> None:
    """End all pods of this node, and remove its part of the network."""
    await kill_unfinished(config.data_dir.absolute() / "pods", _pause_pids)
    await end_pods(ProcessRuntime(config, clock))
    await in_thread(disconnect_node, config)
