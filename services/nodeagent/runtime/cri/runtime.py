"""The CRI runtime: a client of containerd, CRI-O or another runtime of this machine.

Labels record ownership, so a restarted agent finds its containers and agents can share a runtime.
"""

import asyncio
import signal
import socket
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from math import ceil
from pathlib import Path

import grpc
import orjson

from pybernetes.component.clock import Clock
from pybernetes.linux.pids import wait_until_gone
from pybernetes.rpc.cri import v1_pb2 as pb
from pybernetes.uninterrupted import finish, in_thread

from ...config import Config
from ...core.node.settings import Settings
from ...core.pods.observed import Handler, Image, Limits, Observed
from ...core.resources.storage import Storage
from ...host import log_links
from ..container_process import send_signal
from ..oom import attainable_score
from ..process import network as bridges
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
from ..pulling import Pulls
from ..refusals import refuse_apparmor, refuse_root, seccomp_path
from ..sandbox_files import SandboxFiles
from .changes import Changes
from .client import CALL_TIMEOUT_S, CriClient, RpcError, checked_call
from .commands import kill_command, now_ticks
from .images import CriImages
from .logs import Logs
from .messages import POD, STOP_SIGNAL, container_config, resources_of
from .sandboxes import CriSandboxes
from .sessions import AttachSession, ExecSession, connect


class CriRuntime(ContainerRuntime):
    """Runs one node's sandboxes and containers through a CRI server."""

    name = "cri"

    def __init__(self, config: Config, clock: Clock, settings: Settings | None = None) -> None:
        self._node_config = config
        self._client = CriClient(config)
        self._images = CriImages(self._client.channel)
        self._pulls = Pulls(
            config.docker_login,
            ignored_mirrors=config.registry_mirrors,
            keeps_local_images=config.keeps_local_images,
        )
        self._files = SandboxFiles(config.data_dir / "cri")
        self._logs = Logs(
            config.data_dir.absolute() / "cri-logs", self._client, settings or Settings()
        )
        self._sandboxes = CriSandboxes(config, self._client, self._files, self._logs.root)
        self._on_change: OnChange = lambda _uid: None

    async def start(self, on_change: OnChange) -> None:
        """Query the runtime's features, and install our CNI plugin if it has no network."""
        self._on_change = on_change
        self.version = await self._client.version()
        self.name = self._client.runtime
        status = await self._client.status()
        self.supports_strict_groups = status.features.supplemental_groups_policy
        handlers = status.runtime_handlers or [pb.RuntimeHandler()]
        self.handlers = tuple(
            Handler(handler.name, handler.features.recursive_read_only_mounts)
            for handler in handlers
        )
        runtime_config = orjson.loads(status.info.get("config", "{}"))
        self._images.sandbox_image = runtime_config.get("sandboxImage", "")
        self.folder = await self._images.folder()
        await self._sandboxes.start(status)
        self.uses_bridge = self._sandboxes.uses_bridge
        self.uses_pod_cgroups = not self._sandboxes.uses_systemd

    async def run_events(self) -> None:
        """Watch for container changes and rotate logs until cancelled."""
        changes = Changes(self._node_config, self._client, self._on_change, self._set_fault)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(changes.follow(), name="cri-changes")
            tasks.create_task(self._logs.rotate(), name="cri-logs")

    def _set_fault(self, message: str) -> None:
        """Record why the runtime is unavailable; "" means that it is healthy."""
        self.fault = message

    async def close(self) -> None:
        await self._client.channel.close()

    async def pods(self) -> set[str]:
        uids = {sandbox.labels[POD] for sandbox in await self._client.sandboxes()}
        return uids | self._files.pods()

    async def inspect(self, uid: str) -> Observed:
        runs = []
        for container in await self._client.containers(uid):
            if container.state == pb.CONTAINER_CREATED:
                continue
            try:
                runs.append(await self._client.inspect_run(container.id))
            except RpcError as error:
                if error.code() is not grpc.StatusCode.NOT_FOUND:
                    raise  # leaving the run out would get the container started again
        return Observed(await self._sandboxes.observe(uid), group_runs(runs))

    async def create_sandbox(self, config: SandboxConfig) -> None:
        """Create a sandbox, first stopping the containers of a dead one."""
        await self._sandboxes.create(config)

    async def release_network(self, uid: str) -> None:
        await self._sandboxes.stop(uid)

    async def remove_sandbox(self, uid: str) -> None:
        await self._sandboxes.remove(uid)
        await in_thread(self._logs.remove, uid)
        await in_thread(self._files.remove, uid)

    async def start_container(
        self, uid: str, config: ContainerConfig, emit: EmitEvent = discard_event
    ) -> None:
        pod = self._files.load(uid)
        refuse_apparmor(config)
        image = await self._pulls.ensure(self._images, config, emit)
        refuse_root(pod, config, image.user)
        sandbox = await self._sandboxes.find_ready(uid)
        if sandbox is None:
            raise StartError("CreateContainerError", "the pod sandbox no longer exists")
        await self._remove_old_runs(uid, config)
        cri_config = container_config(
            self._node_config,
            pod,
            replace(config, oom_score=attainable_score(config.oom_score)),
            mounts=list(self._files.mounts(uid, config)),
            image=image,
            seccomp_path=str(seccomp_path(self._node_config, config.security.seccomp) or ""),
            # An ephemeral container may join the PID namespace of a target container.
            target_id=await self._client.running_id(uid, config.target) if config.target else "",
        )
        await in_thread(self._logs.create_dir, uid, cri_config.log_path)
        request = pb.CreateContainerRequest(
            pod_sandbox_id=sandbox.id,
            config=cri_config,
            sandbox_config=self._sandboxes.describe(pod, sandbox.metadata.attempt),
        )
        # A cancellation must not leave a created container unstarted.
        await finish(self._create_and_start(request, config.log_link))

    async def _create_and_start(
        self, request: pb.CreateContainerRequest, log_link: Path | None
    ) -> None:
        stub = self._client.stub
        call = stub.CreateContainer(request, timeout=CALL_TIMEOUT_S)
        container_id = (await checked_call("CreateContainerError", call)).container_id
        try:
            start_request = pb.StartContainerRequest(container_id=container_id)
            await checked_call(
                "RunContainerError", stub.StartContainer(start_request, timeout=CALL_TIMEOUT_S)
            )
        except StartError:
            status_request = pb.ContainerStatusRequest(container_id=container_id)
            response = await stub.ContainerStatus(status_request, timeout=CALL_TIMEOUT_S)
            if response.status.state == pb.CONTAINER_CREATED:  # the runtime recorded no run
                await self._remove_container(container_id)
            raise
        if log_link:
            await in_thread(log_links.add, log_link, container_id)
            log_file = Path(request.sandbox_config.log_directory, request.config.log_path)
            await in_thread(log_links.renew, log_link, log_file)

    async def _remove_old_runs(self, uid: str, config: ContainerConfig) -> None:
        """Remove all runs but the latest, and any run that already has the new attempt number."""
        containers = sorted(
            await self._client.containers(uid, config.name), key=lambda run: run.metadata.attempt
        )
        earlier_runs_kept = KEPT_RUNS - 1  # the new run is kept too
        outdated_ids = [run.id for run in containers[:-earlier_runs_kept]]
        for run in containers:
            if run.id in outdated_ids or run.metadata.attempt == config.attempt:
                await self._remove_container(run.id)
                await in_thread(self._logs.forget, uid, config.name, run.metadata.attempt)

    async def _remove_container(self, container_id: str) -> None:
        request = pb.RemoveContainerRequest(container_id=container_id)
        await self._client.stub.RemoveContainer(request, timeout=CALL_TIMEOUT_S)

    async def pull(self, config: ContainerConfig, emit: EmitEvent) -> None:
        await self._pulls.ensure(self._images, config, emit)

    async def has_image(self, name: str) -> bool:
        return await self._images.find_image(name) is not None

    async def stop_container(self, uid: str, name: str, grace_s: float) -> None:
        for container in await self._client.containers(uid, name):
            if container.state != pb.CONTAINER_RUNNING:
                continue
            runtime_grace_s = ceil(grace_s)
            stop_signal = container.labels.get(STOP_SIGNAL)
            if runtime_grace_s and stop_signal:
                # The runtime does not know the pod's stop signal. So the agent sends it and waits
                # for the grace period, and the runtime only has to kill what is left.
                with suppress(ProcessLookupError, TimeoutError):
                    pid = (await self._client.inspect_run(container.id)).pid
                    send_signal(pid, container.id, signal.Signals[stop_signal])
                    runtime_grace_s = 0
                    async with asyncio.timeout(grace_s):
                        await wait_until_gone(pid)
            request = pb.StopContainerRequest(container_id=container.id, timeout=runtime_grace_s)
            await self._client.stub.StopContainer(request, timeout=runtime_grace_s + CALL_TIMEOUT_S)

    async def resize_container(self, uid: str, name: str, limits: Limits) -> None:
        container_id = await self._client.running_id(uid, name)
        request = pb.UpdateContainerResourcesRequest(
            container_id=container_id, linux=resources_of(limits)
        )
        call = self._client.stub.UpdateContainerResources(request, timeout=CALL_TIMEOUT_S)
        await checked_call("ResizeError", call)

    async def storage(self, uid: str) -> Mapping[str, Storage]:
        """Return each container's log usage; writable layers are not measured."""
        return await in_thread(lambda: self._logs.storage(uid) | self._files.storage(uid))

    async def images(self) -> list[Image]:
        """List the images. Raises ConnectionError while the runtime is down."""
        try:
            return await self._images.list()
        except RpcError as error:
            raise ConnectionError(error.details()) from error

    async def remove_image(self, id: str) -> None:
        # List all containers, since other nodes may share the runtime.
        request = pb.ListContainersRequest()
        response = await self._client.stub.ListContainers(request, timeout=CALL_TIMEOUT_S)
        if not any(id in (run.image_id, run.image_ref) for run in response.containers):
            await self._images.remove(id)

    async def image_layers(
        self, uid: str, config: ContainerConfig, emit: EmitEvent = discard_event
    ) -> Sequence[Path]:
        """Raise StartError: CRI does not expose an image's files."""
        text = f"volume {config.name}: this runtime does not support image volumes"
        raise StartError("CreateContainerError", text)

    def logs(
        self, uid: str, name: str, attempt: int, *, follow: bool, tail: int | None = None
    ) -> AsyncGenerator[LogLine]:
        return self._logs.read(uid, name, attempt, follow=follow, tail=tail)

    async def exec(
        self, uid: str, name: str, command: Sequence[str], *, tty: bool, stdin: bool
    ) -> ExecSession:
        container_id = await self._client.running_id(uid, name)
        started_ticks = now_ticks()
        request = pb.ExecRequest(
            container_id=container_id,
            cmd=command,
            tty=tty,
            stdin=stdin,
            stdout=True,
            stderr=not tty,
        )
        call = self._client.stub.Exec(request, timeout=CALL_TIMEOUT_S)
        url = (await checked_call("ExecError", call)).url
        session = await connect(ExecSession, url, tty=tty, stdin=stdin)

        async def end() -> None:
            """Kill the command.

            CRI has no call for that, so it is found among the host's processes.
            """
            with suppress(RpcError):  # the container is gone, and the command with it
                pid = (await self._client.inspect_run(container_id)).pid
                await in_thread(kill_command, container_id, pid, command, started_ticks)

        session.end = end
        return session

    async def attach(self, uid: str, name: str, *, stdin: bool) -> AttachSession:
        container_id = await self._client.running_id(uid, name)
        tty = await self._client.has_terminal(container_id)
        request = pb.AttachRequest(
            container_id=container_id, tty=tty, stdin=stdin, stdout=True, stderr=not tty
        )
        call = self._client.stub.Attach(request, timeout=CALL_TIMEOUT_S)
        url = (await checked_call("AttachError", call)).url
        return await connect(AttachSession, url, tty=tty, stdin=stdin)

    async def dial(self, uid: str, port: int) -> socket.socket:
        return await self._sandboxes.dial(uid, port)


async def cleanup(config: Config, clock: Clock, end_pods: EndPods = remove_pods) -> None:
    """End all pods of this node, and remove its part of the network."""
    runtime = CriRuntime(config, clock)
    try:
        await end_pods(runtime)
    finally:
        await runtime.close()
    if not config.keep_address:
        node_address = bridges.with_prefix_of(config.node_ip, config.cluster_cidr)
        await in_thread(bridges.remove_bridge, config.bridge, node_address)
